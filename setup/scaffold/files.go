// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	_ "embed" // the compose files
	"fmt"
	"io/fs"
	"math/rand/v2"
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
	deployFile  = "deploy"
	secretsDir  = ".secrets"
	envFile     = ".env"
	// envFileLine is a comment in the shipped files, because Compose fails if the file is missing.
	envFileLine = "env_file: " + envFile
	ownHeading  = "# Different on each machine."
)

// recommended are the variables whose defaults differ only to keep older clusters as they were.
const recommended = recommendedForBackups + recommendedForSeveral

const recommendedForBackups = "# Once PGQUORUM_BACKUP is set, base backups follow the amount of change.\nPGQUORUM_BACKUP_SCHEDULE=change\n"

const recommendedForSeveral = "# Gateways apply pg_hba.conf to each client's own address.\nPGQUORUM_GATEWAY_HBA=on\n" +
	"# VACUUM keeps the rows that a dump or a report on a standby still reads.\nPGQUORUM_STANDBY_FEEDBACK=on\n" +
	"# Readers leave a standby whose data is older.\nPGQUORUM_GATEWAY_MAX_LAG=30s\n"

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
	witness     bool              // the last node is one
	backups     backups
	pagePort    int // on one machine: of the first node's status page
}

type file struct {
	path, text string
	mode       fs.FileMode // it may be a directory
	owner      int         // zero: that of the directory that init writes to
	keepText   bool        // of a file that exists
	appended   bool        // the text follows that of a file that exists
}

// files returns the files in write order. Each compose file comes last, so an incomplete directory starts nothing.
func (p project) files() []file {
	if len(p.hosts) == 0 {
		return p.directory("", withPages(oneMachineFile(p.witness), p.pagePort), "")
	}
	var all []file
	for i, h := range p.hosts {
		own := ownVariables(h.name, p.witness && i == len(p.hosts)-1)
		all = append(all, p.directory(string(h.name), withHosts(machines, p.hosts), own)...)
	}
	if !p.podman {
		all = append(all, file{path: deployFile, text: deployScript, mode: 0o700})
	}
	return all
}

func (p project) directory(dir, compose, own string) []file {
	var files []file
	for _, name := range secretNames {
		files = append(files, file{path: path.Join(dir, secretsDir, name), text: p.secrets[name], mode: 0o600})
	}
	files = append(files, p.backups.directory()...)
	env := fmt.Sprintf("# The volumes are named after the project. With another name, the nodes start with empty ones.\n"+
		"COMPOSE_PROJECT_NAME=%s\nPGQUORUM_IMAGE=%s\n", p.name, p.image) + recommended + p.backups.env
	env += "# It is a serious problem if the gateway db does not run. If you remove that service, delete the line.\nPGQUORUM_GATEWAY_EXPECTED=on\n"
	if len(p.hosts) > 0 { // on one machine, all spares would take its memory
		env += "# Gateways keep spare logins on the standbys, so that sessions go on sooner after a crash.\nPGQUORUM_GATEWAY_SPARES=on\n"
	}
	if p.witness && len(p.hosts) <= 3 {
		env += "# If one of the two data nodes is gone, the other accepts writes alone.\nPGQUORUM_DEGRADE=auto\n"
	}
	if p.podman {
		env += "# After a reboot, Podman starts only containers with this policy. With Docker, delete the line.\nPGQUORUM_RESTART=always\n"
	}
	compose = strings.Replace(compose, "# "+envFileLine, envFileLine, 1)
	return append(files, projectFiles(dir, env+own, p.backups.mount(compose))...)
}

func projectFiles(dir, env, compose string) []file {
	return []file{
		{path: path.Join(dir, envFile), text: env, mode: 0o600}, // keys of backups go there
		{path: path.Join(dir, composeFile), text: compose, mode: 0o644},
	}
}

// ownVariables are the lines of .env that describe one machine.
func ownVariables(node cluster.NodeName, witness bool) string {
	own := fmt.Sprintf("%s\nPGQUORUM_NODE=%s\nPGQUORUM_GATEWAY_NAME=%s\n", ownHeading, node, gatewayName(node))
	if witness {
		own += "PGQUORUM_ROLE=witness\n"
	}
	return own
}

// oneMachineFile is docker-compose.yml, in which pg3 may be a witness.
func oneMachineFile(witness bool) string {
	if !witness {
		return oneMachine
	}
	return strings.NewReplacer("\n  environment:\n", "\n  environment: &environment\n",
		"hostname: pg3\n", "hostname: pg3\n    environment:\n      <<: *environment\n      PGQUORUM_ROLE: witness\n").Replace(oneMachine)
}

// randomPagePort lies between the other published ports and the ephemeral ones. A fixed one would stop a second cluster
// whose owner has moved only the ports of Postgres.
func randomPagePort() int { return 26001 + 10*rand.IntN(600) }

// withPages publishes the status page of each node, because a page is wanted most when a node is down.
func withPages(compose string, firstPort int) string {
	for i := range 3 {
		postgres := regexp.MustCompile(fmt.Sprintf(`\{PGQUORUM_PORT%d:.*:5432"`, i+1))
		compose = postgres.ReplaceAllString(compose, fmt.Sprintf(`$0, "127.0.0.1:$${STATUS_PORT%d:-%d}:8008"`, i+1, firstPort+i))
	}
	return compose
}

func gatewayName(node cluster.NodeName) cluster.NodeName { return "db-" + node }

// hostLines matches the names and the addresses in machines.yml.
const hostLines = `(?m)^x-nodes: +&nodes +(.*)\nx-addresses: +&addresses +\[([^\]]*)\]`

// ipv6Network has no subnet, which Docker chooses from version 27 on. Older versions also route no IPv6 by default.
const ipv6Network = `
# The gateway reaches the nodes by IPv6. That needs Docker 27 or later.
networks:
  default:
    enable_ipv6: true
`

// withHosts replaces the hosts in a machine's compose file.
func withHosts(compose string, hosts []host) string {
	var names, addresses []string
	for _, h := range hosts {
		names = append(names, string(h.name))
		if h.addr.IsValid() {
			addresses = append(addresses, fmt.Sprintf(`"%s:%s"`, h.name, h.addr))
		}
	}
	hasIPv6 := slices.ContainsFunc(hosts, func(h host) bool { return h.addr.Is6() })
	hasNetworks := strings.Contains(compose, "\nnetworks:")
	if hasIPv6 && !hasNetworks {
		compose += ipv6Network
	}
	return regexp.MustCompile(hostLines).ReplaceAllLiteralString(compose,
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
	return hosts, nil
}

// parseCluster reads the hosts of a new cluster.
func parseCluster(text string) ([]host, error) {
	hosts, err := parseHosts(text)
	if err != nil {
		return nil, err
	}
	if len(hosts) < 3 || len(hosts) > cluster.MaxNodes {
		return nil, fmt.Errorf("name 3 to %d machines, not %d: a failover needs a majority of them", cluster.MaxNodes, len(hosts))
	}
	return hosts, nil
}
