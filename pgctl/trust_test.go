// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// TestTrustRuleFollowsFileChanges: a rule counts as soon as it is in its file, also in an included one.
func TestTrustRuleFollowsFileChanges(t *testing.T) {
	p := &Postgres{opt: Options{StateDir: t.TempDir()}}
	main, more := p.confFile("pg_hba.conf"), p.confFile("more.conf")
	if err := os.MkdirAll(filepath.Dir(main), 0o700); err != nil {
		t.Fatal(err)
	}
	const rule = "host all app 192.0.2.0/24 trust"
	for _, step := range []struct{ name, path, text, want string }{
		{"a password", main, "host all all all md5\n", ""},
		{"a rule for the gateway", main, rule + "\n", rule},
		{"an included file that is missing", main, "include more.conf\n", ""},
		{"the included file", more, rule + "\n", rule},
		{"all addresses are trusted too", more, rule + "\nhost all all all trust\n", ""},
	} {
		if err := os.WriteFile(step.path, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := p.TrustRule(t.Context(), netip.MustParseAddr("192.0.2.9")); got != step.want {
			t.Errorf("%s: got %q, want %q", step.name, got, step.want)
		}
	}
}

// TestTrustedSlowDNS: Postgres waits for the name of an address for longer than we do, so a rule for names may hold. No
// caller waits longer than the lookup takes, and the gateways do not wait for one another.
func TestTrustedSlowDNS(t *testing.T) {
	usual := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = usual })
	// The first lookup creates global channels in package net, which must not belong to the bubble.
	offline := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	_, _ = offline.LookupAddr(t.Context(), "192.0.2.1")
	synctest.Test(t, checkTrustedSlowDNS)
}

func checkTrustedSlowDNS(t *testing.T) {
	answered := make(chan struct{})
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		select {
		case <-answered:
		case <-ctx.Done():
		}
		return nil, errors.New("no name")
	}}
	p := &Postgres{opt: Options{StateDir: t.TempDir()}}
	file := p.confFile("pg_hba.conf")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("host all all .example trust\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	var gateways sync.WaitGroup
	for i := range byte(30) {
		gateways.Go(func() {
			if p.TrustRule(t.Context(), netip.AddrFrom4([4]byte{192, 0, 2, i})) == "" {
				t.Error("no rule, although nobody knows the name yet")
			}
		})
	}
	if gateways.Wait(); time.Since(began) > trustLookupLimit {
		t.Errorf("the last gateway has waited for %v", time.Since(began))
	}
	close(answered)
	synctest.Wait()
	if p.TrustRule(t.Context(), netip.AddrFrom4([4]byte{192, 0, 2, 9})) != "" {
		t.Error("the rule still counts, although the address has no name")
	}
}

// TestHostMatches: names are compared as Postgres does.
func TestHostMatches(t *testing.T) {
	for _, c := range []struct {
		name, host string
		want       bool
	}{
		{"Web.Example.", "web.example", true}, {"web.example.", ".Example", true}, {"webexample.", ".example", false}, {"web.example", "example", false},
	} {
		if got := conf.HostMatches(c.name, c.host); got != c.want {
			t.Errorf("%s for %s: %v", c.name, c.host, got)
		}
	}
}
