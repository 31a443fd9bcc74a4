// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"strings"
	"testing"
)

// mountFrom makes the project's directory a mount of one of the host.
func (p *userProject) mountFrom(onHost string) {
	p.mountTable = "1 0 8:1 " + onHost + " " + p.dir + " rw - ext4 /dev/sda1 rw\n"
}

func TestManagersDirectoriesAreRefused(t *testing.T) {
	for dir, name := range map[string]string{
		"/etc/dokploy/compose/shop-a1b2c3/code":                      "Dokploy",
		"/@/etc/dokploy/compose/shop-a1b2c3/code/docker":             "Dokploy",
		"/compose/shop-a1b2c3/code":                                  "Dokploy", // /etc/dokploy is a file system
		"/data/coolify/services/k8s0gw4":                             "Coolify",
		"/coolify/applications/k8s0gw4":                              "Coolify",
		"/var/lib/docker/volumes/portainer_data/_data/compose/7":     "Portainer",
		"/var/lib/docker/volumes/portainer_data/_data/compose/7/ops": "Portainer",
		"/srv/ui/compose/12/v3":                                      "Portainer",
		"/srv/ui/compose/12/" + strings.Repeat("4f", 20) + "/ops":    "Portainer",
	} {
		p := newUserProject(t)
		p.mountFrom(dir)
		for _, line := range []string{"--from compose.yml --backup ./backups", "--from compose.yml " + hostsFlag, ""} {
			p.refuses(line, "belongs to "+name)
		}
		p.refuses("--from compose.yml", "COMPOSE_PROJECT_NAME=")
		p.refuses("--from compose.yml", "init --print")
	}
}

func TestManagersDirectoryBelowTheMount(t *testing.T) {
	p := newUserProject(t)
	p.write("compose/shop/code/compose.yml", contents(t, p.dir)["compose.yml"])
	p.mountFrom("/etc/dokploy")
	p.refuses("--from compose/shop/code/compose.yml", "/etc/dokploy/compose/shop/code belongs to Dokploy")
}

func TestSimilarDirectoriesAreAccepted(t *testing.T) {
	for _, dir := range []string{"/srv/compose/shop", "/srv/compose/2fa", "/home/me/compose/2026/shop", "/opt/portainer", "/srv/dokploy", "/data/coolify/source",
		"/srv/compose/shop/code", "/etc/komodo/stacks/shop"} {
		p := newUserProject(t)
		p.mountFrom(dir)
		if err := p.try("--from compose.yml"); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
	}
}
