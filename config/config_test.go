// SPDX-License-Identifier: Apache-2.0

package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
)

const goodSecret = "6b1f0c9e7a3d5824f6e0b7c1d2a39485"

var baseEnv = []string{
	"PGQUORUM_PEERS=pg1,pg2,pg3", "PGQUORUM_SECRET=" + goodSecret, "POSTGRES_PASSWORD=pw", "PGDATA=/var/lib/postgresql/18/docker",
}

func noFiles(string) ([]byte, error) { return nil, fs.ErrNotExist }

// envWith returns the good environment with some variables replaced.
func envWith(more ...string) []string { return append(slices.Clone(baseEnv), more...) }

func mustParse(t *testing.T, environ []string, args ...string) (Config, []Warning) {
	t.Helper()
	cfg, warnings, err := Parse(environ, args, "pg2", noFiles)
	if err != nil {
		t.Fatal(err)
	}
	return cfg, warnings
}

func TestDefaults(t *testing.T) {
	cfg, warnings := mustParse(t, baseEnv, "postgres", "-c", "work_mem=4MB")
	if len(warnings) > 0 {
		t.Errorf("warnings %q", warnings)
	}
	if cfg.Node != "pg2" || cfg.Self != (Peer{"pg2", "pg2", 7432}) || len(cfg.Members) != 3 {
		t.Errorf("self %+v of %+v", cfg.Self, cfg.Members)
	}
	if cfg.Lease != 2*time.Second || cfg.MaxLag != 16<<20 || !cfg.FastFailover || !cfg.ReplicationTLS || cfg.AllowEphemeral {
		t.Errorf("defaults %+v", cfg)
	}
	if cfg.StateDir != "" || cfg.Advertise != "pg2" || len(cfg.HBAReplication) > 0 {
		t.Errorf("derived %+v", cfg)
	}
	if !slices.Equal(cfg.Args, []string{"-c", "work_mem=4MB"}) {
		t.Errorf("args %q", cfg.Args)
	}
}

// TestPrestart: the command may still write the configuration file that the command line names. A standalone server has
// it too.
func TestPrestart(t *testing.T) {
	cfg, warnings := mustParse(t, envWith("PGQUORUM_PRESTART=write it"), "-c", "config_file=/etc/x.conf")
	if cfg.Prestart != "write it" || len(warnings) > 0 {
		t.Errorf("%q, %q", cfg.Prestart, warnings)
	}
	if err := cfg.CheckFiles(noFiles); err == nil || !strings.Contains(err.Error(), "config_file=/etc/x.conf") {
		t.Errorf("after a command that has not written it: %v", err)
	}
	if err := cfg.CheckFiles(func(string) ([]byte, error) { return nil, nil }); err != nil {
		t.Errorf("after one that has: %v", err)
	}
	if warnings, err := CheckSingle([]string{"PGQUORUM_PRESTART=x", "PGQUORUM_ENTRYPOINT=x"}); err != nil || len(warnings) > 0 {
		t.Errorf("a single server: %q, %v", warnings, err)
	}
}

func TestWarnings(t *testing.T) {
	for _, c := range []struct{ set, want string }{
		{"PGQUORUM_PEERS=pg1,pg2", "2 nodes"},
		{"PGQUORUM_PEERS=pg1,pg2,pg3,pg4", "4 nodes"},
		{"PGQUORUM_DURABILITY=async", "may lose"},
		{"POSTGRES_PASSWORD=", "POSTGRES_PASSWORD is not set"},
		{"REPMGR_PARTNER_NODES=a", "PGQUORUM_PEERS"},
		{"PATRONI_SCOPE=a", "Patroni"},
		{"POSTGRESQL_PASSWORD=a", "POSTGRES_PASSWORD"},
	} {
		_, warnings := mustParse(t, envWith(c.set))
		if len(warnings) != 1 || !strings.Contains(string(warnings[0]), c.want) {
			t.Errorf("%s: got %q", c.set, warnings)
		}
	}
}

// No warning is given for a setting that may be right and cannot be checked here.
func TestNoFalseWarnings(t *testing.T) {
	for _, set := range []string{"PGQUORUM_DEGRADE=never", "PGQUORUM_DEGRADE=30s", "PGQUORUM_DEGRADE=auto", "PGQUORUM_PEERS=pg2,10.0.0.1,10.0.0.2", "PGQUORUM_STOP_GUARD=90s", "PGQUORUM_STOP_TIMEOUT=1m"} {
		if _, warnings := mustParse(t, envWith(set)); len(warnings) > 0 {
			t.Errorf("%s: %q", set, warnings)
		}
	}
}

func TestErrors(t *testing.T) {
	for _, c := range []struct{ set, want string }{
		{"PGQUORUM_SECRET=", "openssl rand -hex 32"},
		{"PGQUORUM_SECRET=short-one", "PGQUORUM_SECRET=\"***\": is too short: 9 characters, at least 32"},
		{"PGQUORUM_SECRET=postgrespostgres", "PGQUORUM_SECRET=\"***\": is too short: 16 characters, at least 32"},
		{"PGQUORUM_SECRET=" + strings.Repeat("abc123", 6), "is too easy to guess: only 6 different characters, at least 10"},
		{"PGQUORUM_SECRET=" + strings.Repeat("correct-horse-17", 2), "is too easy to guess: its second half repeats the first"},
		{"POSTGRES_PASSWORD=" + goodSecret, "PGQUORUM_SECRET=\"***\": is too easy to guess: POSTGRES_PASSWORD is the same"},
		{"PGQUORUM_SECRET_ALSO=" + goodSecret, "PGQUORUM_SECRET_ALSO=\"***\": is PGQUORUM_SECRET's value too"},
		{"PGQUORUM_SECRET_ALSO=short-one", "PGQUORUM_SECRET_ALSO=\"***\": is too short"},
		{"PGQUORUM_PEERS=pg1,pg2,pg1", "lists pg1 twice"},
		{"PGQUORUM_PEERS=pg2,pg2.b", "lists pg2 twice (pg2 and pg2.b)"},
		{"PGQUORUM_PEERS=pg1,pg3", "hostname pg2 is not in PGQUORUM_PEERS (pg1, pg3)"},
		{"PGQUORUM_PEERS=localhost,pg2", "means another machine on every node"},
		{"PGQUORUM_PEERS=127.0.0.1,pg2", "means another machine on every node"},
		{"PGQUORUM_PEERS=pg2,p!g", "is not host or host:port"},
		{"PGQUORUM_PEERS=pg2:x", "no port between 1 and 65535"},
		{"PGQUORUM_PEERS=pg2,a,b,c,d,e,f,g,h,i", "lists 10 nodes"},
		{"PGQUORUM_PEERS= , ", "lists no nodes"},
		{"PGQUORUM_ORIGINAL_NODE=pg9", "is not among PGQUORUM_PEERS"},
		{"PGQUORUM_NODE=pg9", "is not in PGQUORUM_PEERS (pg1, pg2, pg3)"},
		{"PGQUORUM_PEER=pg1", "PGQUORUM_PEER: there is no such variable\n  did you mean PGQUORUM_PEERS?"},
		{"PGQUORUM_LEASE=soon", "PGQUORUM_LEASE=\"soon\": must be a duration"},
		{"PGQUORUM_LEASE=100ms", "must be between 1s and 1m0s"},
		{"PGQUORUM_ELECTION_TIMEOUT=200ms", "at least ten times"},
		{"PGQUORUM_HEARTBEAT=100ms", "at least ten times PGQUORUM_HEARTBEAT (100ms)"},
		{"PGQUORUM_MAX_LAG=16 pages", "must be a size"},
		{"PGQUORUM_BACKUP_SCHEDULE=weekly", "must be one of: daily, change"},
		{"PGQUORUM_BACKUP_KEEP_MONTHLY=-1", "between 0 and 1200"},
		{"PGQUORUM_BACKUP_KEEP_EARLIER=3m", "must be between 24h"},
		{"PGQUORUM_PRIORITY=101", "between 0 and 100"},
		{"PGQUORUM_PRIORITY=x", "must be a whole number"},
		{"PGQUORUM_FAST_FAILOVER=maybe", "must be one of 1 0 true"},
		{"PGQUORUM_ROLE=chief", "PGQUORUM_ROLE=\"chief\": must be one of: data, witness, learner"},
		{"PGQUORUM_DEGRADE=29s", "must be between 30s and 24h0m0s"},
		{"PGQUORUM_COMMIT_TIMEOUT=4s", "must be between 5s and 24h0m0s"},
		{"PGQUORUM_DEGRADE=0", "must be never, auto, or a duration such as 30s or 5m"},
		{"PGQUORUM_DEGRADE=-1ns", "must be never, auto, or a duration"},
		{"PGQUORUM_COMMIT_TIMEOUT=auto", "must be never, or a duration such as 30s or 5m"},
		{"PGQUORUM_GATEWAY_PORT=5000", "PGQUORUM_GATEWAY_KEY: is missing, and PGQUORUM_GATEWAY_PORT is set"},
		{"PGQUORUM_REJOIN=clone,clone", "must be rewind, clone or both"},
		{"PGQUORUM_STATE_DIR=/var/lib/postgresql/18/docker/x", "must not be inside /var/lib/postgresql/18/docker"},
		{"PGQUORUM_STATE_DIR=x", "must be an absolute path"},
		{"PGQUORUM_API_PORT=7432", "PGQUORUM_RAFT_PORT's number too"},
		{"PGQUORUM_API_TOKEN=short", "PGQUORUM_API_TOKEN=\"***\": is too short"},
		{"PGQUORUM_API_TOKEN=" + goodSecret, "is also another secret of this cluster"},
		{"PGQUORUM_RAFT_PORT=5432", "is Postgres' port"},
		{"PGQUORUM_REPLICATION_USER=postgres", "must not be the superuser"},
		{"PGQUORUM_REPLICATION_USER=bob-2", "must be a lower-case name"},
		{"PGQUORUM_HBA_REPLICATION=10.0.0.0/8,10.0.0.0/33", "has 10.0.0.0/33, which is not an address"},
		{"PGQUORUM_ADMIT=10.0.0.0/8,samenet", "has samenet, which is neither an IP address nor a network"},
		{"PGQUORUM_CERT_NAMES=db,192.0.2.7,db:5432", "has db:5432, which is neither a host name nor an address\n  for example db,db.example.com"},
		{"PGDATA=", "PGDATA: is not set"},
	} {
		cfg, _, err := Parse(envWith(c.set), nil, "pg2", noFiles)
		var e *Error
		if !errors.As(err, &e) || !strings.Contains(err.Error(), c.want) || len(e.Problems) != 1 || e.ExitCode() != 78 {
			t.Errorf("%s: got %v", c.set, err)
		}
		if strings.Contains(fmt.Sprintf("%v %+v", err, cfg), goodSecret) {
			t.Errorf("%s: prints the secret", c.set)
		}
	}
}

// TestGatewayPort: a node's gateway needs three unused ports.
func TestGatewayPort(t *testing.T) {
	for _, c := range []struct{ set, want string }{
		{"5000", ""},
		{"0", ""},
		{"5432", "is Postgres' port"},
		{"5431", "needs the next two ports too, and one is Postgres' port"},
		{"5430", "needs the next two ports too, and one is Postgres' port"},
		{"7432", "is PGQUORUM_RAFT_PORT's number too"},
		{"8007", "needs the next two ports too, and one is PGQUORUM_API_PORT's number too"},
		{"6000", "is Postgres' port"},
		{"65535", "must be between 0 and 65533"},
		{"x", "must be a whole number"},
	} {
		_, _, err := Parse(envWith("PGQUORUM_GATEWAY_KEY=f6e0b7c1d2a394856b1f0c9e7a3d5824", "PGQUORUM_GATEWAY_PORT="+c.set), portArgs(c.set), "pg2", noFiles)
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || strings.Count(err.Error(), "error:") != 1) {
			t.Errorf("%s: got %v, want %q", c.set, err, c.want)
		}
	}
}

// portArgs moves Postgres for one of the cases.
func portArgs(set string) []string {
	if set == "6000" {
		return []string{"-p", "6000"}
	}
	return nil
}

// TestWitness: a witness may share the environment and command line of the data nodes. It ignores what is meant for
// Postgres.
func TestWitness(t *testing.T) {
	cfg, warnings := mustParse(t, []string{
		"PGQUORUM_ROLE=witness", "PGQUORUM_PEERS=pg1,pg2,pg3", "PGQUORUM_SECRET=" + goodSecret, "POSTGRES_PASSWORD_FILE=/not/here",
		"PGQUORUM_GATEWAY_KEY=f6e0b7c1d2a394856b1f0c9e7a3d5824", "PGQUORUM_GATEWAY_PORT=5432",
	}, "postgres", "-c", "config_file=/not/here")
	if !cfg.Witness() || len(warnings) > 0 || cfg.StateDir != "" {
		t.Errorf("got %+v, warnings %q", cfg, warnings)
	}
	if _, _, err := Parse([]string{"PGQUORUM_ROLE=data", "PGQUORUM_PEERS=pg1,pg2,pg3", "PGQUORUM_SECRET=" + goodSecret}, nil, "pg2", noFiles); err == nil {
		t.Error("a data node needs PGDATA")
	}
	_, _, err := Parse(envWith("PGQUORUM_ROLE=witness", "PGQUORUM_ADOPT=yes"), nil, "pg2", noFiles)
	if err == nil || !strings.Contains(err.Error(), `PGQUORUM_ADOPT="yes": is set, but a cluster cannot be bootstrapped from the data of a witness`) {
		t.Errorf("got %v", err)
	}
}

func TestAllErrorsAtOnce(t *testing.T) {
	_, _, err := Parse(envWith("PGQUORUM_SECRET=x", "PGQUORUM_LEASE=x", "PGQUORUM_LAESE=2s", "PGQUORUM_PEERS=pg1"),
		[]string{"-c", "synchronous_standby_names=*"}, "pg2", noFiles)
	var e *Error
	if !errors.As(err, &e) || len(e.Problems) != 5 {
		t.Fatalf("got %v", err)
	}
	t.Log("\n" + err.Error())
}

func TestFiles(t *testing.T) {
	files := func(name string) ([]byte, error) {
		return map[string][]byte{"/s": []byte(goodSecret + "\n\n"), "/p": []byte("pw"), "/peers": []byte("pg1\npg2\n"), "/lease": []byte("3")}[name], nil
	}
	cfg, _, err := Parse([]string{
		"PGQUORUM_PEERS_FILE=/peers", "PGQUORUM_SECRET_FILE=/s", "POSTGRES_PASSWORD_FILE=/p", "PGQUORUM_LEASE_FILE=/lease", "PGDATA=/d",
	}, nil, "pg1", files)
	if err != nil || cfg.Secret.Reveal() != goodSecret || cfg.Lease != 3*time.Second || len(cfg.Members) != 2 {
		t.Errorf("got %+v, %v", cfg, err)
	}
	env := cfg.InitEnv([]string{"POSTGRES_PASSWORD_FILE=/p", "PGQUORUM_SECRET=x", "PATH=/bin", "HOME=/root"}, "/h")
	if want := []string{"PATH=/bin", "POSTGRES_PASSWORD=pw", "HOME=/h"}; !slices.Equal(env, want) {
		t.Errorf("got %q", env)
	}
	_, _, err = Parse(envWith("POSTGRES_PASSWORD_FILE=/p"), nil, "pg2", files)
	var e *Error
	if !errors.As(err, &e) || e.ExitCode() != 1 ||
		err.Error() != "error: both POSTGRES_PASSWORD and POSTGRES_PASSWORD_FILE are set (but are exclusive)" {
		t.Errorf("got %v", err)
	}
	_, _, err = Parse([]string{"PGQUORUM_PEERS=a", "PGQUORUM_SECRET_FILE=/none", "PGDATA=/d"}, nil, "a", noFiles)
	if !errors.As(err, &e) || len(e.Problems) != 1 || !strings.Contains(err.Error(), `PGQUORUM_SECRET_FILE="/none": cannot be read`) {
		t.Errorf("got %v", err)
	}
}

func TestServiceLinksAreNotOurs(t *testing.T) {
	mustParse(t, envWith("PGQUORUM_SERVICE_HOST=10.0.0.1", "PGQUORUM_PORT=tcp://10.0.0.1:7432", "PGQUORUM_PORT_7432_TCP_ADDR=10.0.0.1",
		"PGQUORUM_SERVICE_PORT_RAFT=7432"))
}

func TestSecretIsMasked(t *testing.T) {
	s := struct{ S Secret }{goodSecret}
	raw, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "s", s.S, "t", s)
	all := fmt.Sprintf("%v %+v %#v %s %q %x %d %s %s", s, s, s, s.S, s.S, s.S, s.S, raw, log.String())
	if strings.Contains(all, goodSecret) || strings.Contains(all, "3031") {
		t.Error(all)
	}
}
