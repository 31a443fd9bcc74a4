// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// TestContractTrustedUntilReload: Postgres keeps the older rules while pg_hba.conf is invalid. So do we: whoever
// follows our advice, and mistypes it, must not open the gateway.
func TestContractTrustedUntilReload(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	const rule = "host all all 127.0.0.2/32 "
	hba := n.config.UserFile("pg_hba.conf")
	for _, step := range []struct {
		name, file, text string
		open             bool
	}{
		{"a trusted address", hba, rule + "trust", true},
		{"an invalid rule", hba, rule + "scram-sha-265", true},
		{"a password", hba, rule + "scram-sha-256", false},
		{"an included file", hba, "host all @" + hba + ".who 127.0.0.2/32 md5\n" + rule + "trust", true},
		{"an included file that Postgres has not read again", hba + ".who", "all", true},
	} {
		if step.file == hba {
			w.must(os.WriteFile(hba+".who", []byte("nobody"), 0o600))
		}
		w.must(os.WriteFile(step.file, []byte(step.text+"\n"), 0o600))
		if step.file == hba {
			_, err := n.RefreshHBA()
			w.must(err)
		}
		time.Sleep(300 * time.Millisecond) // Postgres reads it, or does not
		cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", n.port))
		w.must(err)
		cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).DialContext
		c, err := pgconn.ConnectConfig(w.ctx, cfg)
		if (err == nil) != step.open {
			t.Fatalf("%s: connecting returned %v", step.name, err)
		}
		if err == nil {
			_ = c.Close(w.ctx)
		}
		trusted := func() bool { return n.TrustRule(w.ctx, netip.MustParseAddr("127.0.0.2")) != "" }
		if !step.open { // the old verdict stands while Postgres is too slow to confirm the new rules
			w.waitFor(step.name+" ends the trust", func() bool { return !trusted() })
		} else if !trusted() {
			t.Errorf("%s: Postgres trusts the address, and TrustRule finds no rule", step.name)
		}
	}
}

// TestContractInvalidHBA: while the user's pg_hba.conf is invalid, the last valid rules apply, also for a new primary
// and for a server that starts. Postgres alone would reject every client.
func TestContractInvalidHBA(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	hba := n.config.UserFile("pg_hba.conf")
	const good = "local all all trust\nhost all all 127.0.0.2/32 trust\n"
	for _, step := range []struct{ text, why string }{{good, ""}, {good + "host all all 127.0.0.3/32 trusty\n", `"trusty"`}} {
		w.must(os.WriteFile(hba, []byte(step.text), 0o600))
		_, err := n.RefreshHBA()
		w.must(err)
		why, err := n.CheckHBA(w.ctx)
		if w.must(err); !strings.Contains(why, step.why) || (why == "") != (step.why == "") {
			t.Fatalf("for %q: got %q", step.text, why)
		}
	}
	visit := func(when string) {
		t.Helper()
		cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", n.port))
		w.must(err)
		cfg.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).DialContext
		c, err := pgconn.ConnectConfig(w.ctx, cfg)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		_ = c.Close(w.ctx)
	}
	w.must(n.CloseGateFor(w.ctx, n.config.Applied()))
	ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
	defer cancel()
	if err := n.OpenGate(ctx); err != nil {
		t.Fatalf("a new primary rejects all clients: %v", err)
	}
	visit("after a change of primary")
	_, err := n.Stop(w.ctx, StopSpec{Timeout: 10 * time.Second})
	w.must(err)
	w.must(n.Start(w.ctx, StartSpec{Settings: n.config.Applied()}))
	visit("after a restart")
	if why, err := n.CheckHBA(w.ctx); err != nil || why == "" {
		t.Errorf("got %q, %v", why, err)
	}
	if good, err := os.ReadFile(n.dataFile("pgquorum.hba")); err != nil || strings.Contains(string(good), "trusty") {
		t.Errorf("the invalid file was saved as valid: %s, %v", good, err)
	}
}

// TestContractCloneOfInvalidHBA: a new node copies the invalid file. It must get the last valid rules too.
func TestContractCloneOfInvalidHBA(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	const good = "local all all trust\nhost all all 127.0.0.2/32 trust\n"
	for _, text := range []string{good, good + "host all all all trusty\n"} {
		w.must(os.WriteFile(a.config.UserFile("pg_hba.conf"), []byte(text), 0o600))
		_, err := a.RefreshHBA()
		w.must(err)
		_, err = a.CheckHBA(w.ctx)
		w.must(err)
	}
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	if why, err := b.CheckHBA(w.ctx); !strings.Contains(why, `: ERROR: invalid authentication method "trusty", in line 3`) {
		t.Fatalf("the invalid file is reported as %q, %v", why, err)
	}
	if text := string(b.config.HBAText(false)); !strings.Contains(text, "127.0.0.2/32") || strings.Contains(text, "trusty") {
		t.Errorf("its rules are\n%s", text)
	}
}

// TestContractUnreadableRules: as after docker cp. That must not shut all clients out.
func TestContractUnreadableRules(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	_, err := n.CheckHBA(w.ctx)
	before := string(n.config.HBAText(false))
	w.must(errors.Join(err, os.Chmod(n.config.UserFile("pg_hba.conf"), 0)))
	if why, err := n.CheckHBA(w.ctx); err != nil || !strings.Contains(why, "permission denied") || string(n.config.HBAText(false)) != before {
		t.Errorf("got %q, %v, and has the rules\n%s", why, err, n.config.HBAText(false))
	}
}

// TestContractInvalidIncludedHBA: an error in such a file is one of pg_hba.conf.
func TestContractInvalidIncludedHBA(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	users := n.dataFile("users")
	w.must(os.WriteFile(n.config.UserFile("pg_hba.conf"), []byte("local all all trust\nhost all @"+users+" 127.0.0.2/32 trust\n"), 0o600))
	for _, step := range []struct{ text, why string }{{"ann\n", ""}, {"\n", "The last valid rules apply"}, {"bob\n", ""}} {
		w.must(os.WriteFile(users, []byte(step.text), 0o600))
		_, err := n.RefreshHBA()
		w.must(err)
		why, err := n.CheckHBA(w.ctx)
		if w.must(err); !strings.Contains(why, step.why) || (why == "") != (step.why == "") {
			t.Fatalf("for %q: got %q", step.text, why)
		}
	}
}

// TestContractUnauthenticatedSenders shows a limit (docs/limits.md): Postgres assigns a WAL sender slot before
// it asks for a password, so unauthenticated clients can keep standbys out.
func TestContractUnauthenticatedSenders(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	standby := func() error {
		c, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=pgquorum password=%s replication=true sslmode=require", a.port, string(a.creds().Replication)))
		if err != nil {
			return err
		}
		return c.Close(w.ctx)
	}
	var unauthenticated []net.Conn
	for range parseUint(w.sql(a, "SHOW max_wal_senders")[0][0]) {
		c, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", a.port))
		w.must(err)
		unauthenticated = append(unauthenticated, c)
		f := pgproto3.NewFrontend(c, c)
		f.Send(&pgproto3.StartupMessage{ProtocolVersion: 3 << 16, Parameters: map[string]string{"user": "nobody", "replication": "database"}})
		w.must(f.Flush())
		m, err := f.Receive()
		if _, asked := m.(*pgproto3.AuthenticationSASL); !asked {
			t.Fatalf("an unauthenticated client is not asked for a password: %+v, %v", m, err)
		}
	}
	if err := standby(); sqlState(err) != codeTooManyConnections {
		t.Errorf("a standby is not kept out: %v", err)
	}
	for _, c := range unauthenticated {
		w.must(c.Close())
	}
	w.waitFor("a standby connects once they have disconnected", func() bool { return standby() == nil })
}
