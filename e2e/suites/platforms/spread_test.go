// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/internal/manual"
	"github.com/pgquorum/pgquorum/internal/needs"
)

// TestSpread follows docs/guides/spread.md: a swapped-in database moves to three machines, with its last row and its settings.
func TestSpread(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	c := startSiteOn(t, debianTesting(t), "com.docker.compose.service=")
	app := c.terminal()
	app.SetEnv("COMPOSE_PROJECT_NAME", "shop")
	sql := func(statement string) string {
		return app.RunScript("sql", `docker compose exec -T app psql -Atqc "`+statement+`"`)
	}
	c.must(os.CopyFS(app.Dir, os.DirFS("e2e/testdata/shop")))
	// The machines have only this image, which is an ordinary server too.
	app.RunScript("name the image", "docker tag "+harness.Image()+" pgquorum:18")
	app.RunScript("start", "docker tag "+harness.Image()+" 'postgres:18'; sed -i '/POSTGRES_USER/a\\    command: -c work_mem=9MB' compose.yml; docker compose up -d")
	sql("create table orders as select 1 n")
	app.Run("swap")
	app.RunScript("wait", "docker compose exec -T db pgquorum status --wait")

	for _, id := range []string{"spread-source", "spread-image", "spread-init", "spread-deploy"} {
		app.Run(id)
	}
	c.must(os.WriteFile(filepath.Join(app.Dir, "machines", "override.yml"), []byte(manual.Block(t, "spread-override")), 0o600))
	sql("insert into orders values (2)")
	app.Run("spread-stop")
	app.Run("spread-promote")
	app.Run("spread-switch")
	sql("insert into orders values (4)")

	primary := c.waitRedundant().Primary
	c.must(c.lab.PowerCut(c.ctx, primary))
	c.waitFailover(primary)
	if got := strings.TrimSpace(sql("select sum(n), current_setting('work_mem') from orders")); got != "7|9MB" {
		t.Errorf("the application reads %s", got)
	}
}
