// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
)

// withGateways are a healthy cluster's situations with gateways, for the golden tables.
func withGateways(healthy status.Doc) map[string]status.Doc {
	// It has as many clients at each of its two ports, and some that wait for the primary.
	gateway := func(name, address string, clients, waiting int, refused map[string]uint64) status.Gateway {
		return status.Gateway{Name: name, Address: address, Ports: []status.GatewayPort{
			{Leads: status.RolePrimary, Clients: clients, Waiting: waiting, Refused: refused},
			{Leads: status.RoleStandby, Clients: clients, Refused: refused},
		}}
	}
	few, many, widest := healthy, healthy, healthy
	few.Gateways = []status.Gateway{
		gateway("9bd0c2aa01ff", "10.0.0.8", 3, 2, map[string]uint64{"no primary": 6, "shut": 1}), gateway("app1", "10.0.0.7", 12, 0, nil),
	}
	for i := range few.Gateways {
		few.Gateways[i].MoreLimits, few.Gateways[i].NoSpares = i, map[string]int{"connection limit": 2}
		few.Gateways[i].Limits = []status.GatewayLimit{{Database: "shop", Object: "dblink_exec", Summary: "interrupted transactions would get 08007"}}
	}
	few.Gateways[1].OtherVersions = []string{"pgquorum", "postgres"}
	for i := range 50 {
		many.Gateways = append(many.Gateways, gateway(fmt.Sprintf("app%02d", i), fmt.Sprintf("10.0.1.%d", i), 10, i/49*3, nil))
		many.Gateways[i].OtherVersions = []string{"pgquorum"}
	}
	often := map[string]uint64{}
	for _, why := range []string{"no primary", "unreachable", "too many", "shut", "other"} {
		often[why] = 1234567
	}
	widest.Gateways = []status.Gateway{gateway(strings.Repeat("app-", 16), "2001:db8:1234:5678:9abc:def0:1234:5678", 1234567, 1234567, often)}
	return map[string]status.Doc{"gateways": few, "gateways-many": many, "gateways-widest": widest}
}
