// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	_ "embed" // the compose files
	"fmt"
	"io/fs"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

var (
	//go:embed docker-compose.yml
	oneMachine string
	//go:embed machines.yml
	machines string
)

const (
	composeFile = "docker-compose.yml"
	secretsDir  = ".secrets"
)

// secretNames lists the password first, because its path is printed.
var secretNames = []string{"postgres_password", "pgquorum_secret", "pgquorum_gateway_key"}

// host is a machine of the cluster.
type host struct {
	name cluster.NodeName
	addr netip.Addr
}

// project is what is to be written.
type project struct {
	name, image string
	podman      bool              // init runs under Podman, and so will the cluster
	hosts       []host            // none: all nodes run on one machine
	secrets     map[string]string // the content of each file
}

type file struct {
	path, text string
	mode       fs.FileMode
}

// files returns the files in write order. Each compose file comes last, so an incomplete directory starts nothing.
func (p project) files() []file {
	if len(p.hosts) == 0 {
		return p.directory("", oneMachine, "")
	}
	var all []file
	for _, h := range p.hosts {
		own := fmt.Sprintf("# Different on each machine.\nPGQUORUM_NODE=%s\nPGQUORUM_GATEWAY_NAME=%s\n", h.name, gatewayName(h.name))
		all = append(all, p.directory(string(h.name), machinesFile(p.hosts), own)...)
	}
	return all
}

func (p project) directory(dir, compose, own string) []file {
	var files []file
	for _, name := range secretNames {
		files = append(files, file{path.Join(dir, secretsDir, name), p.secrets[name], 0o600})
	}
	env := fmt.Sprintf("# The volumes are named after the project. With another name, the nodes start with empty ones.\n"+
		"COMPOSE_PROJECT_NAME=%s\nPGQUORUM_IMAGE=%s\n"+
		"# Gateways apply pg_hba.conf to each client's own address.\nPGQUORUM_GATEWAY_HBA=on\n"+
		"# Once PGQUORUM_BACKUP is set, base backups follow the amount of change.\nPGQUORUM_BACKUP_SCHEDULE=change\n"+
		"# Readers leave a standby whose data is older.\nPGQUORUM_GATEWAY_MAX_LAG=30s\n%s", p.name, p.image, own)
	if p.podman {
		env += "# After a reboot, Podman starts only containers with this policy. With Docker, delete the line.\nPGQUORUM_RESTART=always\n"
	}
	return append(files, file{path.Join(dir, ".env"), env, 0o600}, file{path.Join(dir, composeFile), compose, 0o644}) // keys of backups go into .env
}

func gatewayName(node cluster.NodeName) cluster.NodeName { return "db-" + node }

// machinesFile is machines.yml with these hosts.
func machinesFile(hosts []host) string {
	var names, addresses []string
	for _, h := range hosts {
		names, addresses = append(names, string(h.name)), append(addresses, fmt.Sprintf(`"%s:%s"`, h.name, h.addr))
	}
	return regexp.MustCompile(`(?m)^x-nodes: .*\nx-addresses: .*$`).ReplaceAllLiteralString(machines,
		fmt.Sprintf("x-nodes: &nodes %q\nx-addresses: &addresses [%s]", strings.Join(names, ","), strings.Join(addresses, ", ")))
}

// parseHosts reads a=10.0.0.1,b=10.0.0.2,c=10.0.0.3.
func parseHosts(text string) ([]host, error) {
	var hosts []host
	for entry := range strings.SplitSeq(text, ",") {
		if entry = strings.TrimSpace(entry); entry == "" {
			continue
		}
		name, address, paired := strings.Cut(entry, "=")
		h := host{name: cluster.NodeName(strings.ToLower(strings.TrimSpace(name)))}
		addr, err := netip.ParseAddr(strings.Trim(address, " []"))
		h.addr = addr.Unmap()
		switch {
		case !paired:
			return nil, fmt.Errorf("%q is not NAME=ADDRESS, as in pg1=10.0.0.1", entry)
		case !h.name.Valid() || !gatewayName(h.name).Valid():
			return nil, fmt.Errorf("%q cannot be a node's name: use up to 60 letters, digits and dashes. It need not be the machine's hostname", name)
		case h.name == "db" || h.name == "localhost":
			return nil, fmt.Errorf("%q is the name by which clients find the gateway: choose another one for the node", name)
		case err != nil || addr.Zone() != "":
			return nil, fmt.Errorf("%q is not an IP address: give the one at which the other machines reach %s, without a port", address, h.name)
		case !h.addr.IsGlobalUnicast():
			return nil, fmt.Errorf("other machines cannot reach %s at %s: give its address in your network", h.name, h.addr)
		case slices.ContainsFunc(hosts, func(o host) bool { return o.name == h.name || o.addr == h.addr }):
			return nil, fmt.Errorf("%q repeats a name or an address: each machine needs its own", entry)
		}
		hosts = append(hosts, h)
	}
	if len(hosts) < 3 || len(hosts) > cluster.MaxNodes {
		return nil, fmt.Errorf("name 3 to %d machines, not %d: a failover needs a majority of them", cluster.MaxNodes, len(hosts))
	}
	return hosts, nil
}
