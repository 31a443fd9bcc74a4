// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSpreadAllLost cuts the power of all three machines for good. A fourth brings the project back by docs/guides/restore.md#bring-back-a-lost-host,
// from what git has and the file with the key, and spreads it over two new ones.
func TestSpreadAllLost(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	bucket, server, _ := strings.Cut(harness.StartS3(t, "").Address, "endpoint=")
	endpoint, err := p.lab.Forward(p.ctx, server)
	p.must(err)
	withKeys := fmt.Sprintf("--rm -e AWS_ACCESS_KEY_ID=%s -e AWS_SECRET_ACCESS_KEY=%s", harness.S3KeyID, harness.S3Secret)
	p.sh(first, strings.Replace(initLine, "--rm", withKeys, 1)+" --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --backup '"+bucket+"endpoint="+endpoint+"'\n"+
		"echo PGQUORUM_BACKUP_TRIAL=no >>pgquorum-db/settings.env") // this test is a restore itself
	p.run(first, deployLine)
	p.await(first, nodeCommand+"backups | grep 'restorable from'")
	p.awaitUsers(first) // these rows are only in the WAL
	p.removeUser(first)
	p.sh(first, nodeCommand+"dump --at latest -d feeds -t seed >/dev/null") // it waits for the archive

	repository, keyFile := p.committed(first), p.sh(first, "cat pgquorum-db/backup.env")
	for _, machine := range []string{first, second, third} {
		p.must(p.lab.PowerCut(p.ctx, machine))
	}

	p.run(fourth, "mkdir feeds; cd feeds; echo "+repository+" | base64 -d | tar xz; ls pgquorum-db; grep -c machine.yml compose.override.yml", `^README.md\ninit.json\n[1-9]`)
	p.sh(fourth, "docker tag "+harness.OfficialImage(t, "18")+" postgres:18; cat >pgquorum-db/backup.env <<'END'\n"+keyFile+"END")
	p.buildOurImage(fourth)
	p.run(fourth, p.block("lost-host"), "Found ")
	p.checkRows(fourth)
	p.addUser(fourth)
	p.run(fourth, p.block("lost-host-wait"))

	for _, machine := range []string{second, third} {
		p.must(p.lab.Replace(machine, p.lab.Address(machine)))
		p.must(p.lab.Boot(p.ctx, machine))
	}
	p.during("spread after a restore", []string{fourth}, func() { p.run(fourth, strings.Replace(p.block("spread"), "10.0.0.1", "10.0.0.4", 1)) })
	p.primary(third)
	p.checkRows(third)
}

// committed returns what `git add -A` takes of a machine's project, as a compressed archive in base64. The machines have no git.
func (p *project) committed(machine string) string {
	p.t.Helper()
	dir := p.t.TempDir()
	p.must(os.WriteFile(filepath.Join(dir, "project"), []byte(p.sh(machine, "tar c . | base64")), 0o600))
	return strings.TrimSpace(harness.BashIn(p.t, dir, nil, `mkdir tree; cd tree; base64 -d ../project | tar x --no-same-owner
		git init -q; git add -A; git archive --format tar.gz "$(git write-tree)" | base64 -w 0`))
}
