// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
)

// TestRotatedCertificate: new clients get the new certificate without a new link. An open session continues, and
// verifies its next server with the new CA.
func TestRotatedCertificate(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	first, _ := l.a.server.Login(t.Context(), "")
	var info atomic.Pointer[LoginInfo]
	info.Store(&first)
	l.a.setLogin(func(context.Context, string) (LoginInfo, error) { return *info.Load(), nil })
	l.waitPrimary("a")
	open := l.login()
	var roots func() *x509.CertPool
	l.waitSession(func(cs *clientSession) bool { roots = cs.client.CurrentCA; return true })

	files, err := certs.PostgresOf(cluster.KeySeed{Generation: 2, Seed: "next"}, labHost)
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err = errors.Join(err, os.WriteFile(ca, files.CA, 0o600)); err != nil {
		t.Fatal(err)
	}
	info.Store(&LoginInfo{Verifier: first.Verifier, Cert: string(files.Cert), Key: string(files.Key), CA: string(files.CA)})
	verify := func() error {
		c, err := pgconn.Connect(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode=verify-full&sslrootcert="+ca)
		if err != nil {
			return err
		}
		return c.Close(t.Context())
	}
	l.a.publish(view.Service{Epoch: 1, Writes: true, Keys: 2})
	for end := time.Now().Add(testTimeout); verify() != nil; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("with the new CA: %v", verify())
		}
	}
	query(open, "select 1")
	if code := readUntilReady(t, open); code != "" {
		t.Errorf("the open session gets %s", code)
	}
	want := x509.NewCertPool()
	if want.AppendCertsFromPEM(files.CA); !roots().Equal(want) {
		t.Error("the open session still trusts the old CA")
	}
}

// TestUsersCertificate: clients can verify it after each renewal, and also when they are refused.
func TestUsersCertificate(t *testing.T) {
	connect := func(l *lab, seed string) error {
		files, _ := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: seed}, labHost)
		ca := filepath.Join(t.TempDir(), "ca.pem")
		pair, err := tls.X509KeyPair(files.Cert, files.Key)
		if err = errors.Join(err, os.WriteFile(ca, files.CA, 0o600)); err != nil {
			t.Fatal(err)
		}
		l.g.UseCertificate(&pair)
		c, err := pgconn.Connect(t.Context(), "postgres://app:secret@"+l.address+"/app?channel_binding=require&sslmode=verify-full&sslrootcert="+ca)
		if err != nil {
			return err
		}
		return c.Close(t.Context())
	}
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	if err := errors.Join(connect(l, "first"), connect(l, "renewed")); err != nil {
		t.Error(err)
	}
	err := connect(newSessionLab(t, time.Millisecond, nil, nil, func(_ *lab, o *Options) { o.Nodes = nil }), "first")
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != codeCannotConnectNow {
		t.Errorf("without a node: %v", err)
	}
}

// TestPassesEncryption: the first port relays only encrypted clients, which wait for that decision. Others keep their sessions
// (PROTOCOL 16.41).
func TestPassesEncryption(t *testing.T) {
	for _, passes := range []bool{false, true} {
		var asked atomic.Int64
		l := newSessionLab(t, testTimeout, answerQueries, nil, func(_ *lab, o *Options) {
			o.PassesEncryption = func() (yes, known bool) {
				known = asked.Add(1) > 2
				return passes == known, known // wrong until it is known
			}
		})
		for sslmode, wantRelayed := range map[string]bool{"disable": false, "require": passes} {
			c, err := pgconn.Connect(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode="+sslmode)
			if err != nil {
				t.Fatal(err)
			}
			if relayed := string(c.SecretKey()) == serverSecret; relayed != wantRelayed {
				t.Errorf("passes: %t, sslmode=%s: relayed: %t", passes, sslmode, relayed)
			}
			_ = c.Close(t.Context())
		}
	}
}

// TestCancelOfPassedClient: most drivers cancel in plaintext, which the first port does not relay.
func TestCancelOfPassedClient(t *testing.T) {
	postgres, cancelled := listen(t), make(chan uint32, 1)
	go acceptEach(postgres, func(c net.Conn) {
		m, _ := pgproto3.NewBackend(c, c).ReceiveStartupMessage()
		if request, ok := m.(*pgproto3.CancelRequest); ok {
			cancelled <- request.ProcessID
			return
		}
		_, _ = c.Write([]byte{'S'})
		_, _ = io.Copy(io.Discard, c)
	})
	l := newSessionLab(t, testTimeout, nil, nil, func(l *lab, o *Options) {
		o.PassesEncryption = func() (yes, known bool) { return true, true }
		l.a.port = postgres.Addr().(*net.TCPAddr).Port
		l.a.setService(view.Service{Epoch: 1, Writes: true})
	})
	client := l.client()
	packet, _ := (&pgproto3.SSLRequest{}).Encode(nil)
	l.send(client, string(packet))
	l.expect(client, "S")
	packet, _ = (&pgproto3.CancelRequest{ProcessID: 7, SecretKey: []byte("abcd")}).Encode(nil)
	l.send(l.client(), string(packet))
	select {
	case pid := <-cancelled:
		if pid != 7 {
			t.Errorf("process %d is cancelled", pid)
		}
	case <-time.After(testTimeout):
		t.Error("the server gets no CancelRequest")
	}
}
