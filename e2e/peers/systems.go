// SPDX-License-Identifier: Apache-2.0

package peers

// System is a way to run Postgres: usually three nodes with automatic failover.
type System struct {
	Name       string
	alone      bool                // it has only the first of Nodes
	user       string              // that the containers run as; empty: root
	env        []string            // of all containers
	node       []string            // what pg1, pg2 and pg3 run
	sidecars   map[string][]string // what runs beside them, by host name
	entry      string              // where clients connect: the end of a connection string
	switchover string              // the switchover command, for the primary's shell
	ready      shellCommand        // succeeds when the system is ready to fail over
}

// shellCommand is a command for a container's shell.
type shellCommand struct{ host, line string }

// Nodes are the host names of the containers with data.
var Nodes = []string{"pg1", "pg2", "pg3"}

func (s System) nodes() []string {
	if s.alone {
		return Nodes[:1]
	}
	return Nodes
}

// Ours is the name of the system that the page is about.
const Ours = "pgquorum"

// Systems are those that are compared, in the order of the page.
var Systems = []System{
	{
		Name: Ours,
		env: []string{ // as `pgquorum init --hosts` writes them
			"PGQUORUM_PEERS=pg1,pg2,pg3", "PGQUORUM_GATEWAY_SPARES=on", "PGQUORUM_GATEWAY_HBA=on", "PGQUORUM_GATEWAY_MAX_LAG=30s",
			"PGQUORUM_STANDBY_FEEDBACK=on", "PGQUORUM_BACKUP_SCHEDULE=change",
		},
		node: []string{"pgquorum", "run", "postgres"}, sidecars: map[string][]string{"gateway": {"pgquorum", "gateway"}},
		entry: "gateway/postgres?sslmode=require", switchover: "pgquorum switchover",
		ready: reportsRedundant,
	},
	patroni("Patroni", "TTL=30", "LOOP_WAIT=10", "RETRY_TIMEOUT=10", "START_TIMEOUT=300", "CHECK=inter 3s fall 3 rise 2"),
	// The smallest values that Patroni's documentation allows, and health checks as quick as in our own file for HAProxy.
	patroni("Patroni, tuned", "TTL=20", "LOOP_WAIT=1", "RETRY_TIMEOUT=3", "START_TIMEOUT=0", "CHECK=inter 500ms fall 2 rise 1"),
	{
		Name: "pg_auto_failover", user: "postgres",
		node: []string{"peer", "keeper"}, sidecars: map[string][]string{"monitor": {"peer", "monitor"}},
		entry:      "pg1,pg2,pg3/postgres?target_session_attrs=read-write&sslmode=require",
		switchover: "pg_autoctl perform switchover",
		ready: shellCommand{"monitor", `[ 3 = "$(psql -XAtqd pg_auto_failover -c "select count(*) from pgautofailover.node
			where reportedstate = goalstate and reportedstate in ('primary', 'secondary') and health = 1")" ]`},
	},
}

var reportsRedundant = shellCommand{"pg1", `pgquorum status --json | grep -Eq '"redundant": ?true'`}

// GatewayVariants is our system with more gateways, each of which leaves out one kind of work. It also returns their
// connection strings, by a name that says what is left out.
func GatewayVariants() (System, map[string]string) {
	s := Systems[0]
	s.sidecars = map[string][]string{
		"gateway":     {"pgquorum", "gateway"},
		"no-outcomes": {"env", "PGQUORUM_GATEWAY_OUTCOMES=off", "pgquorum", "gateway"},
		"no-spares":   {"env", "PGQUORUM_GATEWAY_SPARES=off", "pgquorum", "gateway"},
	}
	return s, map[string]string{
		"without answered commits": address("no-outcomes/postgres?sslmode=require"),
		"without spare logins":     address("no-spares/postgres?sslmode=require"),
		"without kept sessions":    address("gateway:5434/postgres?sslmode=require"),
	}
}

// Plain is a single server without a manager, and Swaps are what `pgquorum init --from` puts in its place.
var (
	Plain = System{
		Name: "one plain server", alone: true, user: "postgres", node: []string{"peer", "plain"},
		entry: "pg1/postgres?sslmode=require", ready: shellCommand{"pg1", "pg_isready -h pg1"},
	}
	Swaps = []System{
		swap("one node behind a gateway", "pg1", shellCommand{"gateway", "pgquorum health --ready"}),
		swap("a swap with three nodes", "pg1,pg2,pg3", reportsRedundant),
	}
)

func swap(name, peers string, ready shellCommand) System {
	return System{
		Name: name, alone: peers == Nodes[0],
		env:  []string{"PGQUORUM_PEERS=" + peers, "POSTGRES_INITDB_ARGS=--wal-segsize=16"}, // adopted data keeps its segments
		node: []string{"pgquorum", "run", "postgres"}, sidecars: map[string][]string{"gateway": {"pgquorum", "gateway"}},
		entry: "gateway/postgres?sslmode=require", ready: ready,
	}
}

func patroni(name string, settings ...string) System {
	etcd := []string{"peer", "etcd"}
	return System{
		Name: name, user: "postgres", env: settings,
		node: []string{"peer", "patroni"}, sidecars: map[string][]string{"etcd1": etcd, "etcd2": etcd, "etcd3": etcd, "haproxy": {"peer", "haproxy"}},
		entry: "haproxy:5000/postgres?sslmode=require", switchover: "patronictl -c /tmp/patroni.yml switchover --force",
		ready: shellCommand{"etcd1", `etcdctl get /service/bench/sync --print-value-only | grep -Eq '"sync_standby": ?"pg.,pg'`},
	}
}
