// SPDX-License-Identifier: Apache-2.0

package api

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestGatewayLimits: a gateway's words cannot control a terminal, and names stay on the local socket.
func TestGatewayLimits(t *testing.T) {
	all := gateways(&view.View{Gateways: []view.Gateway{{Limits: []view.GatewayLimit{{Database: "é\x1b[2J", Cause: "\n", Object: "f\n"}}}}})
	if l := all[0].Limits[0]; l.Database != "é?[2J" || l.Code != otherLabel || l.Object != "f?" {
		t.Errorf("locally: %+v", l)
	}
	if l := redact(status.Doc{Gateways: all}).Gateways[0].Limits[0]; l.Database+l.Object != "" || l.Summary == "" {
		t.Errorf("over HTTP: %+v", l)
	}
}

func TestOutdatedGateways(t *testing.T) {
	for _, c := range []struct {
		gateway            view.Gateway
		nodePostgres, want string
	}{
		{view.Gateway{Version: "0.5.1", Postgres: "18.2"}, "18.2", ""},
		{view.Gateway{Version: "0.5.1"}, "18.2", ""},
		{view.Gateway{Version: "0.5.1", Postgres: "18.2"}, "", ""},
		{view.Gateway{Version: "0.5.1", Postgres: "18.1"}, "18.2", "postgres"},
		{view.Gateway{Version: "0.5.0", Postgres: "18.1"}, "18.2", "pgquorum postgres"},
		{view.Gateway{}, "18.2", "pgquorum"}, // as 0.4.0 reports itself
	} {
		all := gateways(&view.View{Version: "0.5.1", Postgres: c.nodePostgres, Gateways: []view.Gateway{c.gateway}})
		if got := strings.Join(all[0].OtherVersions, " "); got != c.want {
			t.Errorf("%+v beside Postgres %q differs in %q, want %q", c.gateway, c.nodePostgres, got, c.want)
		}
	}
}
