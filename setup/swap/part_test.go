// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"strings"
	"testing"
)

func TestRolesInTheManifest(t *testing.T) {
	d := directory{
		"compose.yml": `
include: [jobs/compose.yml]
services:
  app: {env_file: [app.env, all.env]}
  db:
    extends: {file: base.yml, service: postgres}
    env_file: [.env, all.env, db.env]
    volumes: ["data:/var/lib/postgresql", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql", "./sql:/docker-entrypoint-initdb.d/more", "./sql/tuning.conf:/etc/tuning.conf"]
volumes: {data: {}, cache: {}}`,
		"base.yml":         "services: {postgres: {image: 'postgres:18'}}",
		"jobs/compose.yml": "services: {mailer: {image: mailer}}",
		"jobs/.env":        "", ".env": "", "app.env": "", "all.env": "", "db.env": "",
	}
	_, plan, err := d.spread(Options{Nodes: 3}, threeHosts, false, "compose.yml")
	must(t, err)
	for line, want := range map[string]bool{
		"role compose compose.yml": true, "role compose base.yml": true, "role compose jobs/compose.yml": true,
		"role variables jobs/.env": true, "role environment .env": true, "role environment all.env": true,
		"role own db.env": true, "role own compose.override.yml": true,
		"role foreign app.env": true, "role foreign schema.sql": true, "role foreign sql": false,
		"uses volumes data": true, "uses volumes cache": false, "uses services app": false,
	} {
		if strings.Contains(plan.Manifest, "\n"+line+"\n") != want {
			t.Errorf("%q should be there: %t\n%s", line, want, plan.Manifest)
		}
	}
}
