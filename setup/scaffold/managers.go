// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"fmt"
	"path/filepath"
	"regexp"
)

// manager is a program that runs Compose projects from directories of its own. What init writes there would work until the
// manager's next deployment, which stops the database, and may delete the only copy of the backups' key.
type manager struct {
	name string
	// directories does not rely on how a path begins, because a container sees only the part within the host's file system.
	directories *regexp.Regexp
	does        string // at a deployment
}

var managers = []manager{
	{
		"Dokploy", regexp.MustCompile(`/dokploy/compose/|^/compose/[^/]+/code(/|$)`),
		"deletes it, with the secrets and the backups' key",
	},
	{
		"Coolify", regexp.MustCompile(`/coolify/(services|applications|databases)/`),
		"rewrites the compose file and .env, and loads no other file",
	},
	{
		// Its data may be anywhere. A stack has a number, and below that a version, a commit, or the directories of a repository.
		"Portainer", regexp.MustCompile(`/compose/\d+(/v\d+|/[0-9a-f]{40}(/.*)?)?$|(portainer.*|data)/compose/\d+/`),
		"rewrites the compose file, and does not load those of init",
	},
}

func managerOf(dir string) (manager, bool) {
	for _, m := range managers {
		if m.directories.MatchString(dir) {
			return m, true
		}
	}
	return manager{}, false
}

// checkUnmanaged refuses a directory that is a manager's by any of its paths, with a way out.
func checkUnmanaged(wayOut string, paths ...string) error {
	for _, dir := range paths {
		if m, found := managerOf(dir); found {
			return fmt.Errorf("the directory %s belongs to %s, whose next deployment %s. That would stop the database.\n%s", dir, m.name, m.does, wayOut)
		}
	}
	return nil
}

// checkUnmanagedProject is for init --from.
func checkUnmanagedProject(v *view, image string) error {
	return checkUnmanaged(`To stay with the manager, add pgquorum to the file that it has, and paste the result there (docs/guides/managers.md):

  docker run --rm -i `+image+` pgquorum init --print < compose.yml

For failover, run the project from a directory of your own instead, as docs/guides/managers.md describes:
  1. Note its name in docker compose ls. Stop it in the manager, and turn off its automatic deployments.
     Do not delete it there, because that may delete its volumes.
  2. Copy this directory elsewhere with cp -a, and also what the project mounts from beside it.
  3. Put COMPOSE_PROJECT_NAME=NAME into .env there, so that the project keeps its volumes, and run init there.`, v.onHost, v.project)
}

// checkUnmanagedMount is for a new cluster, whose directory is that of --dir.
func checkUnmanagedMount(dir, mountTable string) error {
	mounted, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	v := view{mounted: mounted, project: mounted}
	v.locate(mountTable)
	return checkUnmanaged("Run init in a directory of your own, and start the cluster there with docker compose", v.onHost, v.project)
}
