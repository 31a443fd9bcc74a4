// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"strings"
	"testing"
)

// Without PGQUORUM_PEERS three containers would be three databases: what shows that a cluster was meant is an error.
func TestSingleMode(t *testing.T) {
	const noPeers = "error: PGQUORUM_PEERS: is not set, but %s is: without it each container would be a separate database\n" +
		"  list all members, the same on every node, for example PGQUORUM_PEERS=pg1,pg2,pg3; for a single server remove %[1]s"
	for _, c := range []struct {
		env  string
		warn int
		err  string
	}{
		{"", 0, ""},
		{"PGQUORUM_ENTRYPOINT=/x", 0, ""},
		{"PGQUORUM_LOG_LEVEL=debug PGQUORUM_LOG_FORMAT=json", 2, ""},
		{"PGQUORUM_LEASE=3s PGQUORUM_STOP_TIMEOUT_FILE=/x", 2, ""},
		{"PGQUORUM_PEERS= PGQUORUM_SECRET= PGQUORUM_PEER=", 0, ""}, // empty means unset
		{"PGQUORUM_SERVICE_HOST=10.0.0.1 PGQUORUM_PORT=tcp://10.0.0.1:7432", 0, ""},
		{"PGQUORUM_ROLE=data", 1, ""},
		{"PGQUORUM_ROLE=witness", 0, "error: PGQUORUM_PEERS: is not set, but PGQUORUM_ROLE=witness is\n" +
			"  list all members, the same on every node, for example PGQUORUM_PEERS=pg1,pg2,witness; for a single server remove PGQUORUM_ROLE"},
		{"PGQUORUM_SECRET=" + goodSecret, 0, fmt.Sprintf(noPeers, "PGQUORUM_SECRET")},
		{"PGQUORUM_SECRET_FILE=/x PGQUORUM_PEERS=", 0, fmt.Sprintf(noPeers, "PGQUORUM_SECRET_FILE")},
		{"PGQUORUM_PEER=pg1,pg2,pg3", 0, "error: PGQUORUM_PEER: there is no such variable\n  did you mean PGQUORUM_PEERS?"},
		{"PGQUORUM_SECRET=" + goodSecret + " PGQUORUM_PEER=a", 0, "error: PGQUORUM_PEER: there is no such variable\n" +
			"  did you mean PGQUORUM_PEERS?\n" + fmt.Sprintf(noPeers, "PGQUORUM_SECRET")},
	} {
		warnings, err := CheckSingle(strings.Fields(c.env))
		got := ""
		if err != nil {
			got = err.Error()
		}
		if got != c.err || len(warnings) != c.warn {
			t.Errorf("%q: warnings %q, error\n%s\nwant\n%s", c.env, warnings, got, c.err)
		}
	}
}

func TestModeWithUncleanValues(t *testing.T) {
	for _, empty := range []string{`""`, "\r", "${PGQUORUM_PEERS:-}"} {
		environ := []string{"PGQUORUM_PEERS=" + empty, "PGQUORUM_SECRET=" + empty, "PGQUORUM_ROLE=Data ", `POSTGRES_USER="bob"`}
		if _, err := CheckSingle(environ); ClusterMode(environ) || err != nil || Setting(environ, "POSTGRES_USER", noFiles) != `"bob"` {
			t.Errorf("%q: not a single server as the official image runs it: %v", empty, err)
		}
	}
	if got := Setting(envWith("POSTGRES_USER_FILE=/u"), "POSTGRES_USER", filesOf(map[string]string{"/u": "\ufeffbob\r\n"})); got != "bob" {
		t.Errorf("commands in a node's container use the role %q", got)
	}
}
