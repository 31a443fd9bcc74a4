// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
)

// checkPassword: a wrong password is detected against both SCRAM verifiers and MD5 hashes.
func checkPassword(w *testCluster, n *node) {
	w.t.Helper()
	env, user := n.opt.Env, n.opt.Superuser
	defer func() { n.opt.Env, n.opt.Superuser = env, user }()
	for _, how := range []string{"scram-sha-256", "md5"} {
		w.sql(n, "SET password_encryption = '"+how+"'; ALTER ROLE "+user+" PASSWORD 'it''s right'")
		for given, want := range map[string]string{"": "", "it's right": "", "wrong": "POSTGRES_PASSWORD is not the password of user " + user} {
			n.opt.Env = append(slices.Clone(env), "POSTGRES_PASSWORD="+given)
			got, err := n.SuperuserMismatch(w.ctx)
			if err != nil || !strings.HasPrefix(got, want) || (want == "") != (got == "") || given != "" && strings.Contains(got, given) {
				w.t.Errorf("%s, %q is given: %q, %v", how, given, got, err)
			}
		}
	}
	n.opt.Env, n.opt.Superuser = append(slices.Clone(env), "POSTGRES_PASSWORD=x"), "nobody"
	if got, err := n.SuperuserMismatch(w.ctx); err != nil || !strings.HasPrefix(got, "the database has no user nobody") {
		w.t.Errorf("a missing user: %q, %v", got, err)
	}
}

// TestContractSlowLogins: a login takes longer than a gateway waits for the answer about a password. The session for
// these answers is opened all the same, and only once: each abandoned one would make the next login slower still.
func TestContractSlowLogins(t *testing.T) {
	w := newTestCluster(t)
	a, _, _ := w.primaryAndTwoStandbys()
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	w.exec(c, "ALTER SYSTEM SET post_auth_delay = 2")
	w.exec(c, "SELECT pg_reload_conf()")
	w.must(poll.Until(w.ctx, 10*time.Millisecond, func() (bool, error) { return w.sql(a, "SHOW post_auth_delay")[0][0] == "2s", nil }))
	ask := func() (string, error) {
		ctx, cancel := context.WithTimeout(w.ctx, time.Second)
		defer cancel()
		verifier, _, err := a.LoginSecret(ctx, "app")
		return verifier, err
	}
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() { _, _ = ask() }) // most of them cannot get an answer in time
	}
	clients.Wait()
	if stored, err := ask(); stored == "" {
		t.Errorf("the next client gets no answer either: %v", err)
	}
}
