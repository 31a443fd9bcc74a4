// SPDX-License-Identifier: Apache-2.0

package config

import (
	"strings"
	"testing"
)

// TestGateway: a gateway needs the node list and a key other than PGQUORUM_SECRET. It ignores a node's other settings.
func TestGateway(t *testing.T) {
	const key = "PGQUORUM_GATEWAY_KEY=f6e0b7c1d2a394856b1f0c9e7a3d5824"
	cfg, warnings, err := ParseGateway([]string{"PGQUORUM_PEERS=pg1,pg2:7000", key, "POSTGRES_PASSWORD_FILE=/gone"}, noFiles)
	if err != nil || len(warnings) > 0 || len(cfg.Members) != 2 || cfg.Members[1] != (Peer{"pg2", "pg2", 7000}) {
		t.Errorf("%+v, warnings %q, error %v", cfg.Members, warnings, err)
	}
	if _, warnings, err = ParseGateway(envWith(key), noFiles); err != nil || len(warnings) != 1 {
		t.Errorf("with the nodes' secret: warnings %q, error %v", warnings, err)
	}
	for _, c := range []struct{ environ, want string }{
		{"PGQUORUM_PEERS=pg1", "PGQUORUM_GATEWAY_KEY: is missing"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_KEY=short", "PGQUORUM_GATEWAY_KEY=\"***\": is too short"},
		{"PGQUORUM_PEERS=pg1 PGPORT=x PGQUORUM_GATEWAY_WAIT=1h " + key, "PGQUORUM_GATEWAY_WAIT"},
		{"PGQUORUM_PEERS=pg1 PGPORT=65535 PGQUORUM_GATEWAY_SOCKETS=/nodes " + key, "PGPORT"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_SOCKETS=nodes " + key, "must be an absolute path"},
		{key, "PGQUORUM_PEERS: lists no nodes"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_TLS_CERT_FILE=/c " + key, "PGQUORUM_GATEWAY_TLS_KEY_FILE"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_TLS_KEY_FILE=/k " + key, "PGQUORUM_GATEWAY_TLS_CERT_FILE"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_TLS_CERT=/c " + key, "did you mean PGQUORUM_GATEWAY_TLS_CERT_FILE?"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_TLS_CRT_FILE=/c " + key, "did you mean PGQUORUM_GATEWAY_TLS_CERT_FILE?"},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_TLS=on " + key, "PGQUORUM_GATEWAY_TLS=\"on\": "},
		{"PGQUORUM_PEERS=pg1 PGQUORUM_GATEWAY_KEI=x " + key, "did you mean PGQUORUM_GATEWAY_KEY?"},
	} {
		if _, _, err := ParseGateway(strings.Fields(c.environ), noFiles); err == nil || !strings.Contains(err.Error(), c.want) || strings.Count(err.Error(), "error:") != 1 {
			t.Errorf("%s: %v", c.environ, err)
		}
	}
	if _, _, err := Parse([]string{"PGQUORUM_PEERS=pg1", key}, nil, "pg1", noFiles); err == nil || !strings.Contains(err.Error(), "pgquorum gateway") {
		t.Errorf("without the gateway command, the error is only %v", err)
	}
	if _, _, err := Parse(envWith("PGQUORUM_GATEWAY_KEY="+goodSecret), nil, "pg2", noFiles); err == nil {
		t.Error("a node takes its secret for the gateways' key")
	}
}
