// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

func TestPsqlTakesTheGatewayOfItsMachine(t *testing.T) {
	own := perimeter.Networks{Own: []netip.Prefix{netip.MustParsePrefix("172.18.0.3/16")}}
	d := status.Doc{Gateways: []status.Gateway{{Address: "10.0.0.1"}, {Address: "172.18.0.4"}}}
	if got := gatewayEnv(d, own, "5544"); !slices.Equal(got, []string{"PGHOST=172.18.0.4", "PGPORT=5544"}) {
		t.Errorf("psql gets %q", got)
	}
	d.Gateways = d.Gateways[:1]
	if got := gatewayEnv(d, own, "5544"); got != nil {
		t.Errorf("without a gateway on its network, psql gets %q", got)
	}
}
