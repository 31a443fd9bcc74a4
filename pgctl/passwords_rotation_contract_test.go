// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// replicationLogin logs in as the replication role, and returns the server's certificate as PEM.
func (w *testCluster) replicationLogin(n *node, password Secret) ([]byte, error) {
	c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=pgquorum dbname=postgres password=%s sslmode=require", n.port, string(password)))
	if err != nil {
		return nil, err
	}
	defer c.Close(w.ctx)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Conn().(*tls.Conn).ConnectionState().PeerCertificates[0].Raw}), nil
}

func (w *testCluster) awaitCertificate(n *node, want []byte) {
	w.t.Helper()
	w.waitFor(n.name+" presents the certificate", func() bool {
		got, err := w.replicationLogin(n, n.creds().Replication)
		w.must(err)
		return bytes.Equal(got, want)
	})
}

// TestContractRotateKeys: a standby without an OS user name is down during a rotation. It logs in to its old data, and
// streams once it has the password that its upstream has.
func TestContractRotateKeys(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	b.opt.OSUser, b.config.OSUser = "", ""
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b")
	_, err := b.Stop(w.ctx, StopSpec{Timeout: 10 * time.Second})
	w.must(err)

	old := a.creds()
	c := Credentials{Replication: "replication3", Local: "local3", Generations: []Passwords{
		{1, old.Replication, old.Local}, {2, "replication2", "local2"}, {3, "replication3", "local3"},
	}}
	c.Cert, c.Key = selfSigned(t)
	a.SetCredentials(c)
	b.SetCredentials(c)
	inData := func(n *node) uint64 {
		generation, err := n.KeysInData(w.ctx)
		w.must(err)
		return generation
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.must(b.UseUpstreamKeys(inData(a)))
	w.follow(b, a, "before")
	if inData(b) != 1 || b.Local().Password != string(old.Local) {
		t.Errorf("b has generation %d", inData(b))
	}

	w.sql(a, "CREATE ROLE u LOGIN")
	session := w.connectUser(a)
	w.must(a.ReloadCertificate())
	_, err = a.EnsureRoles(w.ctx)
	w.must(err)
	w.awaitCertificate(a, c.Cert)
	w.exec(session, "SELECT 1")
	w.waitFor("b replays the change", func() bool { return inData(b) == 3 })
	w.sql(b, "SELECT 1")
	for _, n := range []*node{a, b} {
		if _, err := w.replicationLogin(n, old.Replication); sqlState(err) != codeInvalidPassword || inData(n) != 3 || n.Local().Password != "local3" {
			t.Errorf("the old password on %s: %v", n.name, err)
		}
	}

	_, err = b.Fence(w.ctx)
	w.must(err)
	w.must(b.UseUpstreamKeys(1))
	if text, err := os.ReadFile(b.serviceFile()); err != nil || !strings.Contains(string(text), "application_name=parked") {
		t.Fatalf("a password has undone the fence: %v", err)
	}
	w.must(b.SetUpstream("127.0.0.1", a.port, "after"))
	w.must(b.UseUpstreamKeys(3))
	w.awaitStreaming(b, a, "after")
}

// TestContractOwnCertificateReloaded: a reload picks up the user's replaced certificate, and a rotation leaves it alone.
func TestContractOwnCertificateReloaded(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	certFile, keyFile := filepath.Join(w.dir, "own.crt"), filepath.Join(w.dir, "own.key")
	w.alterSystem(a, "ssl_cert_file = '"+certFile+"'")
	w.alterSystem(a, "ssl_key_file = '"+keyFile+"'")
	for range 2 {
		cert, key := selfSigned(t)
		w.must(os.WriteFile(certFile, cert, 0o600))
		w.must(os.WriteFile(keyFile, key, 0o600))
		w.must(a.Reload())
		w.awaitCertificate(a, cert)

		c := a.creds()
		c.Cert, c.Key = selfSigned(t)
		a.SetCredentials(c)
		loaded := w.sql(a, "SELECT pg_conf_load_time()")[0][0]
		w.must(a.ReloadCertificate())
		w.waitFor("the reload", func() bool { return w.sql(a, "SELECT pg_conf_load_time()")[0][0] != loaded })
		w.awaitCertificate(a, cert)
	}
}
