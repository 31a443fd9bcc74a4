// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"fmt"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// nodeSockets is where the gateway has each node's socket directory.
const nodeSockets = "/run/pgquorum-nodes"

// override writes the override file. It uses no anchors, because Compose ignores !reset behind one in some versions.
// The file turns the user's Postgres service (v.server) into the gateway, and adds nodes that extend it. A project
// spreads if it has one node on each of several machines. It builds if the program goes into an image, and is not
// mounted.
type override struct {
	Target
	Options
	names      []string                  // of the nodes' services; the first has the user's volume
	addresses  []map[string][]netip.Addr // of each node, by network
	tag        string                    // of a built image
	programSum string                    // the program's checksum, in the name of its mounted file
}

// lines is a YAML block.
type lines []string

func (l *lines) addf(format string, args ...any) { *l = append(*l, fmt.Sprintf(format, args...)) }

func (l *lines) nest(heading string, inner lines) {
	*l = append(*l, heading)
	for _, line := range inner {
		*l = append(*l, "  "+line)
	}
}

// quote makes a YAML string, in which Compose expands variables. YAML has all of Go's escapes.
func quote(raw string) string {
	plain := regexp.MustCompile(`^([A-Za-z/]|\./)[\w./-]*$`).MatchString(raw)
	if keyword := slices.Contains(strings.Fields("y n yes no on off true false null"), strings.ToLower(raw)); plain && !keyword {
		return raw
	}
	return strconv.Quote(raw)
}

func literal(value string) string { return quote(composefile.Literal(value).Raw) }

func (v override) text() string {
	var out, services, volumes, secrets lines
	out.addf("# Do not edit it: the nodes inherit from your own file, and read %s.", path.Join(v.Dir, SettingsFile))
	out.addf("# If a file is missing, as in a fresh clone, see %s.", path.Join(v.Dir, ReadmeFile))
	out.addf("# It needs Compose 2.26 or later. To go back to a single server:\n#\n#   %s\n", v.leaveCommand())
	for _, file := range v.server.Files[:len(v.server.Files)-1] { // a service can extend only one file in each document
		var earlier lines
		for _, name := range v.names {
			earlier.nest(quote(name)+":", lines{v.extends(file)})
		}
		out.nest("services:", earlier)
		out.addf("---")
	}
	services.nest(quote(v.Service)+":", v.gateway())
	for i, name := range v.names {
		services.nest(quote(name)+":", v.node(i))
	}
	if v.spreads() {
		services.nest(quote(v.starterService())+":", v.starter())
	}
	out.nest("services:", services)
	for _, name := range v.volumes() {
		volumes.addf("%s: {}", quote(name))
	}
	out.nest("volumes:", volumes)
	for _, file := range []string{SecretFile, GatewayKeyFile} {
		secrets.addf("%s: {file: %s}", quote(v.secret(file)), v.file(file))
	}
	out.nest("secrets:", secrets)
	if v.needsWayOut() {
		// An extra network, by which the nodes reach their bucket or the other machines.
		out.nest("networks:", lines{quote(v.wayOut()) + ": " + v.wayOutOptions()})
	}
	if v.spreads() {
		out = append(out, v.machineDocument()...)
	}
	return strings.Join(out, "\n") + "\n"
}

func (v override) extends(file string) string {
	return fmt.Sprintf("extends: {file: %s, service: %s}", literal(file), quote(v.Service))
}

func (v override) file(name string) string   { return literal("./" + path.Join(v.Dir, name)) }
func (v override) secret(file string) string { return v.stem() + "_" + file }
func (v override) gatewayVolume() string     { return v.stem() + "-gateway" }
func socketVolume(node string) string        { return node + "-sockets" }

func (v override) volumes() []string {
	names := []string{v.gatewayVolume()}
	if v.Clones == "" { // the other nodes have volumes, and no host directories
		names = append(names, v.names[1:]...)
	}
	for _, node := range v.names {
		names = append(names, socketVolume(node))
	}
	if v.spreads() {
		names = append(names, v.starterService())
	}
	return names
}

// checkNames refuses names that Compose would merge with the user's.
func (v override) checkNames() error {
	var hosts []string
	for _, s := range v.project.Services {
		hosts = append(hosts, hostNames(s)...)
	}
	ourHosts := slices.Concat(v.names, v.machineNames())
	if v.spreads() {
		ourHosts = append(ourHosts, v.starterService())
	}
	for _, c := range []struct {
		kind         string
		ours, theirs []string
	}{
		{"host", ourHosts, hosts},
		{"volume", v.volumes(), v.project.Volumes},
		{"secret", []string{v.secret(SecretFile), v.secret(GatewayKeyFile)}, v.project.Secrets},
	} {
		if i := slices.IndexFunc(c.ours, func(name string) bool { return slices.Contains(c.theirs, name) }); i >= 0 {
			return fmt.Errorf("the cluster needs the %s name %s, which the project has: rename the service %s, and keep its name as an alias", c.kind, c.ours[i], v.Service)
		}
	}
	return nil
}

// common returns what the gateway and the nodes have alike, with their own variables and mounts.
func (v override) common(environment, mounts lines) (l lines) {
	l = append(l, v.envFileKey())
	var peers lines
	if !v.spreads() {
		peers.addf("PGQUORUM_PEERS: %s", quote(strings.Join(v.names, ",")))
	}
	l.nest("environment:", slices.Concat(peers, lines{"PGQUORUM_GATEWAY_KEY_FILE: /run/secrets/" + v.secret(GatewayKeyFile)}, environment))
	mounts = append(mounts, v.backupMounts()...)
	if !v.builds() {
		mounts = append(mounts, v.fileMount(v.programFile(), programPath))
	}
	l.nest("volumes:", mounts)
	if cmp.Or(v.server.Restart, "no") == "no" {
		l.addf("restart: unless-stopped")
	}
	return append(l, v.labelKeys()...)
}

func (v override) envFileKey() string {
	files := v.file(SettingsFile)
	if v.Backups {
		files += ", " + v.file(BackupFile)
	}
	return "env_file: [" + files + "]"
}

func (v override) backupMounts() lines {
	if v.BackupDir == "" {
		return nil
	}
	return lines{"- " + literal(v.BackupDir+":"+BackupMount)}
}

// projectVariable passes on the project's name, which the status shows.
const projectVariable = `COMPOSE_PROJECT_NAME: "${COMPOSE_PROJECT_NAME}"`

// replace puts a volume in the place of one of the user's mounts.
func replace(m composefile.Mount, volume string) string {
	if m.LongForm {
		return fmt.Sprintf("- {type: volume, source: %s, target: %s}", quote(volume), literal(m.Target))
	}
	return "- " + literal(volume+":"+m.Target)
}

func isSocketTmpfs(entry string) bool {
	dir, _, _ := strings.Cut(entry, ":")
	return isSocketDir(dir)
}

// socketMount returns the user's anonymous volume or tmpfs for sockets, if it is among the volumes.
func (v override) socketMount() (m composefile.Mount, found bool) {
	if i := slices.IndexFunc(v.server.Mounts, func(m composefile.Mount) bool { return isSocketDir(m.Target) }); i >= 0 {
		return v.server.Mounts[i], true
	}
	return composefile.Mount{Target: socketDir}, false
}

// gatewayNameVariable is the gateway's name in the status. A hostname would lead a container of `docker compose run` to itself.
const gatewayNameVariable = "PGQUORUM_GATEWAY_NAME"

func (v override) gateway() lines {
	environment := lines{"PGQUORUM_GATEWAY_SOCKETS: " + nodeSockets}
	if !v.spreads() {
		environment.addf("%s: %s", gatewayNameVariable, quote(cmp.Or(v.server.Hostname, v.stem())))
	}
	if slices.ContainsFunc(guc.Options(v.server.Command), func(o guc.Option) bool { return o.Name == "port" }) {
		environment.addf(`PGPORT: "%d"`, v.port)
	}
	// Without a mount in its place, Compose would pass the old container's data volume on.
	mounts := lines{replace(v.server.data, v.gatewayVolume())}
	var dependencies lines
	for _, node := range v.names {
		mounts.addf("- %s", quote(socketVolume(node)+":"+path.Join(nodeSockets, node)+":ro"))
		dependencies.addf("%s: {condition: service_started}", quote(node))
	}
	l := slices.Concat(lines{"command: [pgquorum, gateway]"}, v.gatewayProgram(), v.common(environment, mounts))
	l.addf("secrets: [%s]", quote(v.secret(GatewayKeyFile)))
	l.nest("depends_on:", dependencies)
	if v.spreads() {
		l = append(l, v.serviceNetworks()...)
	}
	if _, mounted := v.socketMount(); v.server.ReadOnly && !mounted && !slices.ContainsFunc(v.server.Tmpfs, isSocketTmpfs) {
		l.addf("tmpfs: [%s]", quote(socketDir+":mode=777"))
	}
	if v.server.HealthCheck { // it fails until the data is adopted
		period := "5m"
		if v.Checksums { // every page is rewritten
			period = "6h"
		}
		l.addf("healthcheck: {start_period: %s}", period)
	}
	return l
}

func (v override) node(i int) lines {
	name := v.names[i]
	l := lines{v.extends(v.server.Files[len(v.server.Files)-1])}
	if v.server.Hostname != "" { // clients may know the gateway by it
		l.addf("hostname: !reset null")
	}
	environment := lines{
		"PGQUORUM_SECRET_FILE: /run/secrets/" + v.secret(SecretFile), `PGQUORUM_SHARE_SOCKETS: "on"`, "PGDATA: " + literal(v.server.nodeDataDir()),
		projectVariable,
	}
	if !v.spreads() {
		environment.addf("PGQUORUM_NODE: %s", quote(name))
	}
	if !v.builds() { // a built image has them
		environment = append(environment, v.imageEnvironment()...)
	}
	environment = append(environment, v.restoreEnvironment()...)
	if !v.spreads() && v.Nodes > 1 { // the clones are a majority, and must not overrule what the user does to the mount
		environment.addf("PGQUORUM_ORIGINAL_NODE: %s", quote(v.names[0]))
	}
	sockets, _ := v.socketMount()
	mounts := append(lines{replace(sockets, socketVolume(name))}, v.restoreMounts()...)
	switch {
	case v.spreads(): // a witness adopts nothing, and only the machine's file knows the role
	case i == 0:
		environment = append(environment, v.adoption()...)
	default:
		mounts = append(mounts, v.cloneMount(name))
	}
	l = slices.Concat(l, v.nodeProgram(i), v.common(environment, mounts))
	l.addf("secrets: [%s, %s]", quote(v.secret(SecretFile)), quote(v.secret(GatewayKeyFile)))
	l.nest("networks: !override", v.networks(i))
	if v.borrowsNetwork() { // the service shares another container's network stack, which only the gateway keeps
		l.addf("network_mode: !reset null")
	}
	if slices.ContainsFunc(v.server.Tmpfs, isSocketTmpfs) {
		l.addf("tmpfs: !override %s", literalList(slices.DeleteFunc(slices.Clone(v.server.Tmpfs), isSocketTmpfs)))
	}
	return append(l, "init: false", "stop_grace_period: 2m",
		"healthcheck: !override {test: [CMD, pgquorum, health], interval: 30s, timeout: 5s, retries: 2, start_period: 30s}",
		"container_name: !reset null", "mac_address: !reset null", v.ports(i),
		// The service's labels stay with the gateway. This one keeps a new swap from reusing the containers of an earlier
		// one, which stay idle after a departure.
		"labels: !override {pgquorum.swap: "+literal(v.ID)+"}")
}

// adoption has the variables of a node that takes the place of the server on the user's volume.
func (v override) adoption() lines {
	return append(lines{"PGQUORUM_ADOPT_FROM: " + quote(v.server.adoptFrom())}, v.checksumsEnvironment()...)
}

func (v override) checksumsEnvironment() lines {
	if !v.Checksums {
		return nil
	}
	return lines{`PGQUORUM_ADOPT_CHECKSUMS: "yes"`}
}

// publishesPage is false on internal networks, from which Docker publishes no port.
func (v override) publishesPage() bool {
	return v.apiPort != 0 && (v.routed() || v.needsWayOut())
}

// pageVariable moves a node's status page. A variable's name cannot begin with a digit.
func pageVariable(node string) string {
	return strings.TrimLeft(strings.ToUpper(strings.ReplaceAll(node, "-", "_")), "0123456789") + "_STATUS_PORT"
}

// ports replaces those of the service, which stay with the gateway.
func (v override) ports(node int) string {
	if !v.publishesPage() {
		return "ports: !reset []"
	}
	port := 0 // Docker chooses, so that a copy of the project starts beside it
	if v.PagePort != 0 {
		port = v.PagePort + node
	}
	return fmt.Sprintf(`ports: !override ["127.0.0.1:${%s:-%d}:%d"]`, pageVariable(v.nodeName(node+1)), port, v.apiPort)
}
