// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	projectFiles = "e2e/testdata/habits"
	clientMajor  = "18" // whatever the server's image, because the application's scripts need GNU's tools
	inDB         = "docker compose exec -T db "
	inApp        = `docker exec "$(sed -n s/^COMPOSE_PROJECT_NAME=//p .env)-app-1" ` // much cheaper than Compose
	up           = "docker compose up -d"
)

// asApp is a script that sends statements as the application.
func asApp(statements ...string) string {
	return inApp + `psql -XAtqw -v ON_ERROR_STOP=1 -c "` + strings.Join(statements, `" -c "`) + `"`
}

// twins are two projects in which the same commands are typed.
type twins struct {
	t              *testing.T
	plain, swapped *harness.Project
	hasOverride    bool
}

func newTwins(t *testing.T) twins {
	return twins{t: t, plain: harness.NewProject(t, projectFiles, clientMajor), swapped: harness.NewProject(t, projectFiles, clientMajor)}
}

// inBoth does something in both projects at once, and ends the test if it fails in either.
func (tw *twins) inBoth(do func(*harness.Project) (string, error)) (plain, swapped string) {
	tw.t.Helper()
	var errPlain, errSwapped error
	var wg sync.WaitGroup
	wg.Go(func() { plain, errPlain = do(tw.plain) })
	wg.Go(func() { swapped, errSwapped = do(tw.swapped) })
	wg.Wait()
	if errPlain != nil {
		tw.t.Fatalf("the test is wrong, because this fails on the plain server: %v", errPlain)
	}
	if errSwapped != nil {
		tw.t.Fatalf("this fails only in the swapped project: %v", errSwapped)
	}
	return plain, swapped
}

// run types commands that must succeed, and returns what they print.
func (tw *twins) run(lines ...string) (plain, swapped string) {
	tw.t.Helper()
	return tw.inBoth(func(p *harness.Project) (string, error) { return p.Try(strings.Join(lines, "\n")) })
}

// expect is run for a command that must print want.
func (tw *twins) expect(script, want string) {
	tw.t.Helper()
	tw.inBoth(func(p *harness.Project) (string, error) { return "", prints(p, script, want) })
}

// await repeats a command until it prints want.
func (tw *twins) await(script, want string) {
	tw.t.Helper()
	ctx := harness.Deadline(tw.t, harness.HangTimeout)
	tw.inBoth(func(p *harness.Project) (string, error) {
		return "", docker.Wait(ctx, script, func(context.Context) error { return prints(p, script, want) })
	})
}

func prints(p *harness.Project, script, want string) error {
	got, err := p.Try(script)
	if err == nil && got != want {
		return fmt.Errorf("%s prints %q, want %q", script, got, want)
	}
	return err
}

// compare is run for commands that must print the same in both, apart from the additions.
func (tw *twins) compare(lines ...string) {
	tw.t.Helper()
	plain, swapped := tw.run(lines...)
	if found := faults(plain, swapped, tw.hasOverride); found != "" {
		tw.t.Errorf("the plain project (-) and the swapped one (+) differ:\n%s", found)
	}
}

func (tw *twins) awaitServer() {
	tw.t.Helper()
	tw.await(asApp("select 'serves'"), "serves")
}

// judge compares all that the application and the commands see.
func (tw *twins) judge() {
	tw.t.Helper()
	if tw.hasOverride {
		tw.awaitNode()
	}
	tw.compare(inApp+"/scripts/seen-by-app", inDB+"/scripts/seen-in-db",
		"docker compose ps -a --format 'service {{.Service}} {{.Image}} {{.State}} ({{.Ports}})'")
}

const status = inDB + "pgquorum status --json || true" // a warning is in the exit code

// awaitNode proves that pgquorum runs the server. One that has fallen back to the plain server would pass every comparison.
func (tw *twins) awaitNode() {
	tw.t.Helper()
	tw.awaitSwapped("the node", func() error {
		said, err := tw.swapped.Try(status)
		if strings.Contains(said, "plain_server") {
			tw.t.Fatal(said)
		}
		return errors.Join(err, harness.ErrorIf(!strings.Contains(said, `"primary": "db1"`), said))
	})
}

func (tw *twins) awaitSwapped(what string, check func() error) {
	tw.t.Helper()
	err := docker.Wait(harness.Deadline(tw.t, harness.HangTimeout), what, func(context.Context) error { return check() })
	if err != nil {
		tw.t.Fatal(err)
	}
}

// checkBackups restores the swapped twin's orders, which must be those of the plain one. It orders no base backup, which
// would hide a gap in the WAL.
func (tw *twins) checkBackups() {
	tw.t.Helper()
	if !tw.hasOverride {
		return
	}
	want := tw.plain.Sh(asApp("select id from orders order by id"))
	tw.awaitSwapped("the last rows in the backups", func() error {
		got, err := tw.swapped.Try(inDB + "pgquorum dump --at latest -d shop -t orders | grep -xE '[0-9]+' | sort -n")
		if err == nil && got != want {
			err = fmt.Errorf("they lack (-) or add (+):\n%s", harness.FirstLines(harness.DiffLines(want+"\n", got+"\n"), 10))
		}
		if err != nil {
			said, _ := tw.swapped.Try(inDB + "pgquorum status")
			return fmt.Errorf("%w\n%s", err, said)
		}
		return nil
	})
}

const takeOver = "pgquorum backup --take-over"

// awaitQuestion waits until the status asks whether a copied volume is the original. Until then it takes no backups.
func (tw *twins) awaitQuestion() {
	tw.t.Helper()
	if tw.hasOverride {
		tw.swapped.Await(status, takeOver)
	}
}
