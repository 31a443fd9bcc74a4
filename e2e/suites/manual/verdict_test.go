// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/browser"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestVerdict takes a project of init through good and bad days. The status, and the page at the address that init prints,
// must say the same. SCREENSHOTS names a directory in which to keep the pictures.
func TestVerdict(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	if _, err := docker.Run(t.Context(), nil, "images/prepare", "chromium"); err != nil {
		t.Fatal(err)
	}
	slot := harness.Reserve(t)
	p := harness.NewDocShell(t, append(slot.PortEnv(), "PGQUORUM_IMAGE="+harness.Image()))
	p.Prelude = "unset STATUS_PORT1\n"
	printed := p.Run("install-witness", "--witness", "--backup ./backups --name "+slot.Name)
	defer p.RunScript("delete", "docker compose down -v -t 0")
	o := onlooker{t: t, name: slot.Name, sh: func(script string) string {
		return p.RunScript("step", `pgq() { docker compose exec -T pg1 pgquorum "$@"; }; `+script)
	}}
	o.sh("docker compose up -d pg1; until pgq status || [ $? = 2 ]; do sleep 1; done")
	var err error
	if o.page, err = browser.Open(t.Context(), regexp.MustCompile(`http://[\d.]+:\d+`).FindString(printed)); err != nil {
		t.Fatal(err)
	}
	o.sees("forming", "warning", "is not ready yet.* waiting for pg2")
	o.sh("docker compose up -d; pgq status --wait; pgq backup --wait")
	o.sees("healthy", "healthy", "is healthy primary pg. redundant yes, but .*all nodes.* are on one machine backups restorable to any time.* disk only next step")

	o.sh("pgq restore --at latest --may-lose-commits >restore.log 2>&1 &")
	o.sees("restoring", "planned", "is being restored")
	o.sees("restored", "healthy", "is healthy .* restorable to any time.* restore --finish")
	if history := o.sh("pgq history"); !strings.Contains(history, "requested a restore") || strings.Contains(history, "lost") {
		t.Errorf("the restore reads as an accident:\n%s", history)
	}
	o.sh("pgq status | grep '^primary *pg3' || pgq switchover pg3; pgq status --wait; pgq backup --wait; docker compose kill pg2")
	o.sees("lost-node", "error", `needs attention: pg2 has been unreachable for \d+ s.* Start its container`)
	o.sh("docker compose kill pg3")
	o.sees("no-primary", "critical", "accepts no writes.* backups last known to reach back.* pgquorum recover")
	shown, err := o.page.Eval(countFindings)
	if shown != "1" {
		t.Errorf("a lost majority is shown in %s boxes (%v)", shown, err)
	}

	o.sh("chmod 0 backups; docker compose start; pgq status --wait")
	o.sees("failing-backups", "error", "needs attention: pg.(, pg.)*: backups: .*permission denied")

	o.sh(`docker compose down -v -t 0; chmod 755 backups; sed -i s/^PGQUORUM_BACKUP=/PGQUORUM_FOLLOW=/ .env`)
	o.awaitPage("silent", "error", regexp.MustCompile("^This node does not answer"))
	o.sh("docker compose up -d; pgq status --wait")
	o.sees("standby-cluster", "healthy", "is a healthy standby cluster.* pgquorum promote")
}

// onlooker watches pg1 in a terminal and in a browser.
type onlooker struct {
	t    *testing.T
	name string // of the cluster
	sh   func(script string) string
	page *browser.Page
}

func plainText(text string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "`", "")), " ")
}

func (o onlooker) await(what string, check func(context.Context) error) {
	o.t.Helper()
	if err := docker.Wait(harness.Deadline(o.t, harness.HangTimeout), what, check); err != nil {
		o.t.Error(err)
	}
}

// sees waits until both show the cluster's name, followed by pattern.
func (o onlooker) sees(state, level, pattern string) {
	o.t.Helper()
	want := regexp.MustCompile("^" + o.name + " " + pattern)
	o.await("the status to show "+state, func(context.Context) error {
		text := o.sh("pgq status || true")
		return harness.ErrorIf(!want.MatchString(plainText(text)), text)
	})
	o.awaitPage(state, level, want)
}

func (o onlooker) awaitPage(state, level string, want *regexp.Regexp) {
	o.t.Helper()
	o.await("the page to show "+state, func(context.Context) error {
		shown, err := o.page.Eval(`document.querySelector("#verdict").className + " " + document.body.innerText`)
		class, text, _ := strings.Cut(plainText(shown), " ")
		return errors.Join(err, harness.ErrorIf(class != level || !want.MatchString(text), shown))
	})
	dir := cmp.Or(os.Getenv("SCREENSHOTS"), o.t.TempDir())
	for _, width := range []int{860, 375} {
		for _, scheme := range []string{"light", "dark"} {
			picture, err := o.page.Screenshot(width, scheme)
			excess, errEval := o.page.Eval("document.documentElement.scrollWidth - document.documentElement.clientWidth")
			name := fmt.Sprintf("%s-%d-%s.png", state, width, scheme)
			if err := errors.Join(err, errEval, os.WriteFile(filepath.Join(dir, name), picture, 0o644)); err != nil || excess != "0" {
				o.t.Errorf("%s: %s pixels too wide, %v", name, excess, err)
			}
		}
	}
}
