// SPDX-License-Identifier: Apache-2.0

package api

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestLostMachine: the status of a spread project names the machine that is away, and the command that replaces it.
func TestLostMachine(t *testing.T) {
	const replace = "pgquorum-db/deploy --hosts "
	for name, c := range map[string]struct {
		change func(*view.View)
		want   string
	}{
		"a standby":            {func(*view.View) {}, replace + "10.0.0.1,NEW_ADDRESS,10.0.0.3"},
		"a witness comes last": {func(v *view.View) { v.State.Members[1].Witness = true }, replace + "10.0.0.1,10.0.0.3,NEW_ADDRESS"},
		"an older survivor":    {func(v *view.View) { delete(v.Machines, pg3) }, replace + "10.0.0.1,NEW_ADDRESS,ADDRESS_OF_PG3"},
		"a removed name":       {func(v *view.View) { v.Peers = append(v.Peers, view.Peer{Name: "pg4"}) }, replace + "10.0.0.1,NEW_ADDRESS,10.0.0.3"},
		"a path with a space":  {func(v *view.View) { v.DeployScript = "a b/deploy" }, "'a b/deploy' --hosts 10.0.0.1,NEW_ADDRESS,10.0.0.3"},
		"another layout":       {func(v *view.View) { v.DeployScript = "" }, ""},
	} {
		v := onPrimary()
		v.DeployScript, v.Machines = "pgquorum-db/deploy", map[cluster.Incarnation]string{pg1: "10.0.0.1", pg2: "10.0.0.2", pg3: "10.0.0.3"}
		if got := Status(v).ReplaceCommand; got != "" {
			t.Fatalf("a healthy cluster is to run %s", got)
		}
		v.Peers[0].Linked, v.Peers[0].StatusAge, v.Local.Senders = false, time.Minute, v.Local.Senders[1:]
		c.change(v)
		d := Status(v)
		found := verdict.Of(d)
		remedy := found.Findings[0].Remedy
		if d.ReplaceCommand != c.want || !strings.Contains(remedy, c.want) || strings.Contains(remedy, "empty volume") != (c.want == "") {
			t.Errorf("%s: the command is %q, and the remedy %q", name, d.ReplaceCommand, remedy)
		}
		for _, text := range []string{found.Headline, d.Problems.With(cluster.ProblemNotRedundant)[0].Summary} {
			if !strings.Contains(text, "pg2 (10.0.0.2)") {
				t.Errorf("%s: %q does not name the machine", name, text)
			}
		}
	}
}

// TestLastGatewayAway: the verdict follows the gateways at once, although the primary reports them only every few seconds.
func TestLastGatewayAway(t *testing.T) {
	v := onPrimary()
	v.Local.Problems.Add(cluster.ProblemGatewayAway, cluster.SeverityWarning, "no gateway is linked", "")
	if got := verdict.Of(Status(v)); got.Level != verdict.Healthy {
		t.Errorf("with a gateway that has returned: %s", got.Headline)
	}
	v.Gateways = nil
	if got := verdict.Of(Status(v)); got.Level != verdict.Warning || !strings.HasSuffix(got.Headline, "has no gateway at the moment") {
		t.Errorf("without a gateway: %s", got.Headline)
	}
}
