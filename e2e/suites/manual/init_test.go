// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package manual

import (
	"regexp"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestInitOptions: without an edit of the compose file, a cluster has a witness, encrypted backups, bounded logs, the
// variables of .env and a status page.
func TestInitOptions(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	p := harness.NewDocShell(t, append(harness.Reserve(t).PortEnv(), "PGQUORUM_IMAGE="+harness.Image()))
	p.Prelude = "unset STATUS_PORT1\n"
	page := regexp.MustCompile(`http://127[^,]*`).FindString(p.Run("install-witness", "--witness", "--witness --backup ./backups"))
	defer p.RunScript("delete", "docker compose down -v -t 0")
	p.Run("install-variable", "*/.env", ".env")
	p.Run("install-start")
	output := p.Run("install-status", " pg ", " pg3 ") + p.RunScript("inspect", `
		docker compose exec -T pg1 pgquorum backup --wait
		docker compose exec -T pg1 pgquorum config show
		curl -fsS --noproxy '*' -H 'Accept: text/html' `+page+` | grep -o '<title'
		head -qn 1 backups/*/base/*/base.tar*
		docker inspect -f '{{.HostConfig.LogConfig}}' $(docker compose ps -q)`)
	t.Log(output)
	for _, want := range []string{`pg3 +witness`, `work_mem.*PGQUORUM_TUNE`, `age-encryption`, `<title`, `(.*max-size:20m.*\n){4}`} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("the output lacks %s", want)
		}
	}
}
