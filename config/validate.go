// SPDX-License-Identifier: Apache-2.0

package config

import (
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The checks of a node's variables after they have been decoded: ranges, keywords, and combinations that cannot work. A
// failed check is recorded, and the others still run. Most skip a variable that already has a problem, so that one
// mistake is reported once. The doc tags of Config say what each variable means. A witness runs no Postgres, so it
// needs no PGDATA.

const (
	// dockerGrace is how long Docker, Swarm and Compose wait between SIGTERM and SIGKILL by default.
	dockerGrace = 10 * time.Second
)

// roleName matches names that need no quotes in SQL, pg_hba.conf or a connection string.
var roleName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}$`)

func (p *parser) validate() {
	if !p.cfg.InPlace {
		p.validateSecret()
	}
	p.validateGatewayKey()
	p.validateAPIToken()
	p.validateRejoin()
	p.validateScrub()
	p.requireOneOf(roleVar, p.cfg.Role, RoleData, RoleWitness, RoleLearner)
	p.requireOneOf("PGQUORUM_DURABILITY", p.cfg.Durability, "quorum", "async")
	p.requireOneOf("PGQUORUM_FAILOVER", p.cfg.Failover, "auto", "manual")
	p.requireOneOf("PGQUORUM_STOP_MODE", p.cfg.StopMode, "fast", "smart")
	p.validateGatewayOptions()
	p.validateAdmit()
	p.requireOneOf("PGQUORUM_LOG_LEVEL", p.cfg.LogLevel, "debug", "info", "warn", "error")
	p.requireOneOf("PGQUORUM_LOG_FORMAT", p.cfg.LogFormat, "text", "json")
	p.requireIntRange("PGQUORUM_RAFT_PORT", p.cfg.RaftPort, 1, 65535)
	p.requireIntRange("PGQUORUM_ADVERTISE_PORT", p.cfg.AdvertisePort, 0, 65535)
	p.requireIntRange("PGQUORUM_API_PORT", p.cfg.APIPort, 0, 65535)
	p.requireIntRange("PGQUORUM_GATEWAY_PORT", p.cfg.GatewayPort, 0, 65533) // a gateway takes the next two ports too
	p.requireIntRange("PGQUORUM_PRIORITY", p.cfg.Priority, 0, 100)
	p.requireIntRange("PGQUORUM_REJOIN_KEEP", p.cfg.RejoinKeep, 0, 9)
	p.validateTimeouts()
	p.validateBackup()
	p.validateNotify()
	p.validatePaths()
	if !cluster.NodeName(p.cfg.Cluster).Valid() {
		p.fail("PGQUORUM_CLUSTER", "", "%s", cluster.NodeNameRule)
	}
	if !roleName.MatchString(p.cfg.ReplicationUser) || strings.HasPrefix(p.cfg.ReplicationUser, "pg_") {
		p.fail("PGQUORUM_REPLICATION_USER", "", "must be a lower-case name of letters, digits and _, not beginning with pg_")
	}
	if p.cfg.ReplicationUser == p.cfg.Postgres.User && !p.cfg.InPlace {
		p.fail("PGQUORUM_REPLICATION_USER", "leave it unset", "must not be the superuser")
	}
	if !p.cfg.InPlace {
		p.resolvePeers()
	}
	p.validateOriginalNode()
	p.validateHBAAddresses()
	p.validateCertNames()
	if p.cfg.Durability == "async" {
		p.warn("PGQUORUM_DURABILITY=async: a failover may lose the last acknowledged commits")
	}
	if p.cfg.Role != RoleData && p.cfg.Adopt {
		p.fail("PGQUORUM_ADOPT", "remove it here, and give the data to a node without PGQUORUM_ROLE", "is set, but a cluster cannot be bootstrapped from the data of a %s", p.cfg.Role)
	}
	// resolved has the variables that were given as NAME_FILE.
	if !p.cfg.Witness() && !p.cfg.InPlace && p.cfg.Postgres.Password.Empty() && p.cfg.Postgres.HostAuthMethod != "trust" && !p.cfg.resolved["POSTGRES_PASSWORD"] {
		p.warn("POSTGRES_PASSWORD is not set: without it this node can join a cluster, but not create the database")
	}
}

// hasProblem reports whether a variable, or its _FILE variable, already has an error.
func (p *parser) hasProblem(name string) bool {
	return slices.ContainsFunc(p.problems, func(q Problem) bool {
		return q.Variable == name || q.Variable == name+fileSuffix
	})
}

func (p *parser) requireOneOf(name, value string, allowed ...string) {
	if !slices.Contains(allowed, value) && !p.hasProblem(name) {
		p.fail(name, "", "must be one of: %s", strings.Join(allowed, ", "))
	}
}

func (p *parser) requireIntRange(name string, value, low, high int) {
	if (value < low || value > high) && !p.hasProblem(name) {
		p.fail(name, "", "must be between %d and %d", low, high)
	}
}

func (p *parser) requireDurationRange(name string, value, low, high time.Duration) {
	if (value < low || value > high) && !p.hasProblem(name) {
		p.fail(name, "", "must be between %s and %s", low, high)
	}
}

func (p *parser) validateTimeouts() {
	p.requireDurationRange("PGQUORUM_LEASE", p.cfg.Lease, time.Second, time.Minute)
	p.requireDurationRange("PGQUORUM_ELECTION_TIMEOUT", p.cfg.ElectionTimeout, 200*time.Millisecond, time.Minute)
	p.requireDurationRange("PGQUORUM_HEARTBEAT", p.cfg.Heartbeat, 10*time.Millisecond, 6*time.Second)
	p.requireDurationRange("PGQUORUM_STOP_TIMEOUT", p.cfg.StopTimeout, time.Second, time.Hour)
	p.requireDurationRange("PGQUORUM_DRAIN", p.cfg.Drain, cluster.MinDrain, cluster.MaxDrain)
	p.requireDurationRange("PGQUORUM_STOP_GUARD", p.cfg.StopGuard, 0, time.Hour)
	if d := p.cfg.Degrade.After(); d != 0 {
		p.requireDurationRange("PGQUORUM_DEGRADE", d, cluster.MinDegrade, 24*time.Hour)
	}
	if d := time.Duration(p.cfg.CommitTimeout); d != 0 {
		p.requireDurationRange("PGQUORUM_COMMIT_TIMEOUT", d, 5*time.Second, 24*time.Hour)
	}
	bad := p.hasProblem("PGQUORUM_ELECTION_TIMEOUT") || p.hasProblem("PGQUORUM_HEARTBEAT")
	if !bad && p.cfg.ElectionTimeout < 10*p.cfg.Heartbeat {
		p.fail("PGQUORUM_ELECTION_TIMEOUT", "raise it, or lower PGQUORUM_HEARTBEAT",
			"must be at least ten times PGQUORUM_HEARTBEAT (%s)", p.cfg.Heartbeat)
	}
}

// LongStopDuration returns how long a planned stop may take if that exceeds Docker's default grace period, and otherwise zero.
// A container cannot find out its real grace period.
func (c Config) LongStopDuration() time.Duration {
	if budget := c.StopTimeout + c.StopGuard; budget > dockerGrace {
		return budget
	}
	return 0
}

func (p *parser) validateScrub() {
	if d := time.Duration(p.cfg.Scrub); d != 0 {
		p.requireDurationRange("PGQUORUM_SCRUB", d, time.Second, 365*24*time.Hour)
	}
	if rate := p.cfg.ScrubRate; rate != 0 && rate < 1<<20 {
		p.fail("PGQUORUM_SCRUB_RATE", "give it a unit, as in 16MB", "must be at least 1MB, or 0 for no limit")
	}
}

func (p *parser) validateRejoin() {
	const name = "PGQUORUM_REJOIN"
	for i, word := range p.cfg.Rejoin {
		known := word == "rewind" || word == "clone" || (word == "manual" && len(p.cfg.Rejoin) == 1)
		if !known || slices.Contains(p.cfg.Rejoin[:i], word) {
			p.fail(name, "", "must be rewind, clone or both with a comma between; or manual alone")
			return
		}
	}
	if len(p.cfg.Rejoin) == 0 {
		p.fail(name, "", "must not be an empty list")
	}
}

// hostName matches a host name in pg_hba.conf. One that begins with a dot stands for a whole domain.
var hostName = regexp.MustCompile(`^\.?\w([\w.-]*\w)?$`)

// validateHBAAddresses refuses entries that Postgres cannot read, because it would not start with them. It also adds
// the mask that Postgres expects after an address.
func (p *parser) validateHBAAddresses() {
	const name = "PGQUORUM_HBA_REPLICATION"
	for i, text := range p.cfg.HBAReplication {
		ip, err := netip.ParseAddr(text)
		_, noMask := netip.ParsePrefix(text)
		switch {
		case err == nil:
			p.cfg.HBAReplication[i] = netip.PrefixFrom(ip.WithZone(""), ip.BitLen()).String()
		case noMask != nil && !hostName.MatchString(text):
			p.fail(name, "for example 192.0.2.7 or 192.0.2.0/24", "has %s, which is not an address", text)
		}
	}
}

// IsCertName reports whether a name is a host name or an IP address.
func IsCertName(name string) bool {
	_, err := netip.ParseAddr(name)
	return err == nil || hostRule.MatchString(strings.ToLower(name))
}

func (p *parser) validateCertNames() {
	for _, name := range p.cfg.CertNames {
		if !IsCertName(name) {
			p.fail("PGQUORUM_CERT_NAMES", "for example db,db.example.com", "has %s, which is neither a host name nor an address", name)
		}
	}
}

func (p *parser) validatePaths() {
	if !p.cfg.Witness() {
		data := p.cfg.Postgres.DataDir
		switch {
		case data == "":
			p.fail("PGDATA", "the base images set it; use one, or set it", "is not set")
		case !filepath.IsAbs(data):
			p.fail("PGDATA", "", "must be an absolute path")
		}
		p.cfg.Postgres.DataDir = filepath.Clean(data)
	}
	p.validateAdoptFrom()
	state := p.cfg.StateDir
	switch {
	case state == "":
		// The default depends on the mounts and on existing data: see volume.
	case !filepath.IsAbs(state):
		p.fail("PGQUORUM_STATE_DIR", "", "must be an absolute path")
	default:
		p.cfg.StateDir = filepath.Clean(state)
		for _, dir := range []string{p.cfg.Postgres.DataDir, p.cfg.Postgres.InitdbWALDir} {
			if dir != "" && Inside(p.cfg.StateDir, dir) {
				p.fail("PGQUORUM_STATE_DIR", "use a directory beside it on the same volume",
					"must not be inside %s: initdb, clones and rewinds replace what is there", dir)
			}
		}
	}
}

// Inside reports whether path is dir or inside it. Both paths must be clean.
func Inside(path, dir string) bool {
	rel, err := filepath.Rel(filepath.Clean(dir), filepath.Clean(path))
	return err == nil && rel != ".." && !strings.HasPrefix(rel, "../")
}

// validatePorts rejects a port that two listeners would share. A node's gateway takes three consecutive ports.
func (p *parser) validatePorts() {
	taken := map[int]string{}
	if !p.cfg.Witness() {
		taken[p.cfg.ServerPort()] = "Postgres' port"
	}
	take := func(name string, port int, text string) {
		if other := taken[port]; other != "" && port != 0 && !p.hasProblem(name) {
			p.fail(name, "", "%s%s", text, other)
		}
		taken[port] = name + "'s number too"
	}
	const gatewayPort = "PGQUORUM_GATEWAY_PORT"
	if !p.cfg.InPlace {
		take("PGQUORUM_RAFT_PORT", p.cfg.RaftPort, "is ")
	}
	take("PGQUORUM_API_PORT", p.cfg.APIPort, "is ")
	if p.cfg.GatewayPort != 0 {
		take(gatewayPort, p.cfg.GatewayPort, "is ")
		take(gatewayPort, p.cfg.GatewayPort+1, "needs the next two ports too, and one is ")
		take(gatewayPort, p.cfg.GatewayPort+2, "needs the next two ports too, and one is ")
	}
}

// validateOriginalNode rejects a name for which the other nodes would wait in vain at every start.
func (p *parser) validateOriginalNode() {
	isOriginal := func(m Peer) bool { return string(m.Name) == p.cfg.OriginalNode }
	if p.cfg.OriginalNode != "" && len(p.cfg.Members) > 0 && !slices.ContainsFunc(p.cfg.Members, isOriginal) {
		p.fail("PGQUORUM_ORIGINAL_NODE", "repeat init, which sets it", "is not among PGQUORUM_PEERS")
	}
}

// AdoptFromDefault is the value of PGQUORUM_ADOPT_FROM for a server that had the default PGDATA of its image.
const AdoptFromDefault = "default"

// validateAdoptFrom checks PGQUORUM_ADOPT_FROM: the data directory of a single server whose data the cluster takes
// over. The data is moved from there to PGDATA.
func (p *parser) validateAdoptFrom() {
	switch from := p.cfg.AdoptFrom; {
	case from == "":
	case !filepath.IsAbs(from) && !strings.EqualFold(from, AdoptFromDefault):
		p.fail("PGQUORUM_ADOPT_FROM", "give the old server's PGDATA, or "+AdoptFromDefault, "must be an absolute path")
	case p.cfg.Role != RoleData:
		p.fail("PGQUORUM_ADOPT_FROM", "remove it here, and give the data to a node without PGQUORUM_ROLE", "is set on a %s", p.cfg.Role)
	case strings.EqualFold(from, AdoptFromDefault):
		p.cfg.AdoptFrom = AdoptFromDefault
	case Inside(filepath.Clean(from), p.cfg.Postgres.DataDir):
		p.fail("PGQUORUM_ADOPT_FROM", "set PGDATA to another directory on that volume", "must not be PGDATA or lie inside it: the old server could start on stale data")
	default:
		p.cfg.AdoptFrom = filepath.Clean(from)
	}
}
