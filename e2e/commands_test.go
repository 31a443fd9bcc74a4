// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// tellsCommands runs what an operator types, on every node of a healthy cluster and in its gateway.
func tellsCommands(w *world) {
	w.must(w.Up(w.ctx, stack.Gateway))
	password, err := w.Password()
	w.must(err)
	primary := w.primary()
	for _, n := range append(w.Nodes(), stack.Gateway) {
		w.prints(n, 0, "PGPASSWORD="+password+" pgquorum psql -XAtc 'select not pg_is_in_recovery()'", "t")
	}
	w.prints(primary, 0, "pgquorum psql -XAtc 'select current_user'", "postgres") // over the socket, as initdb allows
	// A superuser of Postgres can make the pid file a link to a file of root. Root neither reads it for him, nor runs psql.
	w.prints(primary, 0, `mkdir /tmp/false && (umask 077; printf '1\n2\n3\n`+hunted+`\n/x\n' >/tmp/false/postmaster.pid) &&
		PGDATA=/tmp/false pgquorum psql -XAtc '\! [ "$(id -ru):$(id -rg)" = "$(id -u postgres):$(id -g postgres)" ] && echo "port $PGPORT"'`, "port 5432")
	w.prints(w.other(primary), 2, "pgquorum psql -c 'select 1' </dev/null", "password")
	w.prints(primary, 0, "timeout --foreground --preserve-status -s INT 1 pgquorum status --watch --every 200ms", " UTC\nprimary   "+primary)
	w.prints(primary, 0, `source <(pgquorum completion bash); COMP_WORDS=(pgquorum switchover ""); COMP_CWORD=2; _pgquorum; echo "${COMPREPLY[@]}"`, "pg1 pg2 pg3")
	w.prints(stack.Gateway, 0, "pgquorum doctor", "clients are led to "+primary)

	openPage(w.t, "commands.md", w.Environ()).next("pgquorum report")

	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "a healthy cluster to be called so", func(ctx context.Context) error {
		_, err := w.exec(ctx, primary, `! pgquorum doctor | grep -v "^TROUBLE  load" | grep -E "^(TROUBLE|unknown)"`) // tests may load the machine
		return err
	}))
	key := `'push --key ` + hunted + `'`
	if _, err := w.sql(w.ctx, primary, "alter system set archive_command = "+key); err != nil {
		w.t.Fatal(err)
	}
	for _, n := range w.Nodes() {
		w.prints(n, 1, "pgquorum doctor", "archive_command is")
		w.reports(n, "== status\n", "== history\n", "== explain ", "== settings of Postgres on ", "archive_command = (set")
	}
	if _, err := w.sql(w.ctx, primary, "alter system reset archive_command"); err != nil {
		w.t.Fatal(err)
	}
}

// commandsWithoutPostgres runs the same where no Postgres runs.
func (w *world) commandsWithoutPostgres(node, why string) {
	w.t.Helper()
	w.prints(node, 1, "pgquorum doctor", why)
	w.prints(node, 2, "pgquorum psql", why)
	w.prints(node, 0, "timeout --foreground --preserve-status -s INT 1 pgquorum status --watch", "primary   none")
	w.reports(node, "== status\n", "TROUBLE  cluster", "== environment\n")
}

// hunted is a secret that a user has written into a setting.
const hunted = "hunter2"

// prints runs a shell line in a container, and wants its exit code and a part of its output.
func (w *world) prints(node string, code int, line, part string) {
	w.t.Helper()
	res, err := w.container(node).Exec(w.ctx, "bash", "-c", line)
	if w.must(err); res.Code != code || !strings.Contains(strings.Join(strings.Fields(res.Stdout+res.Stderr), " "), strings.Join(strings.Fields(part), " ")) {
		w.t.Errorf("%s: %s: code %d, want %d and %q:\n%s%s", node, line, res.Code, code, part, res.Stdout, res.Stderr)
	}
}

// reports checks that a report has some parts, and none of the secrets that are in the container.
func (w *world) reports(node string, parts ...string) {
	w.t.Helper()
	res, err := w.container(node).Exec(w.ctx, "pgquorum", "report")
	if w.must(err); res.Code != 0 {
		w.t.Errorf("%s: the report ends with code %d: %s", node, res.Code, res.Stderr)
	}
	for _, part := range parts {
		if !strings.Contains(res.Stdout, part) {
			w.t.Errorf("%s: the report has no %q:\n%s", node, part, res.Stdout)
		}
	}
	secrets, err := w.exec(w.ctx, node, "for f in /run/secrets/*; do cat $f; echo; done; sed -n 's/^password=//p' /var/lib/postgresql/pgquorum/pg/service.conf 2>/dev/null || true")
	w.must(err)
	known := strings.Fields(secrets)
	if len(known) < 3 {
		w.t.Fatalf("%s has %d secrets only", node, len(known))
	}
	for _, secret := range append(known, hunted) {
		if strings.Contains(res.Stdout, secret) {
			w.t.Errorf("%s: the report has the secret %s:\n%s", node, secret, res.Stdout)
		}
	}
}
