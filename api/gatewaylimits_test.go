// SPDX-License-Identifier: Apache-2.0

package api

import (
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
