// SPDX-License-Identifier: Apache-2.0

package verdict

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestClosedPortIsOneCause(t *testing.T) {
	refused := cluster.Problem{Code: cluster.ProblemClientsRefused, Node: "db1", Detail: "i/o timeout", Remedy: "Read its log"}
	closed := cluster.Problem{Code: "port_closed", Node: "db1", Remedy: "Open port 5432"}
	got := Causes(cluster.Problems{refused, closed})
	if len(got) != 1 || got[0].Problem.Detail != refused.Detail || got[0].Problem.Remedy != closed.Remedy {
		t.Errorf("the primary's closed port gives %+v", got)
	}
	closed.Node = "db2"
	got = Causes(cluster.Problems{refused, closed})
	if len(got) != 2 || got[0].Problem.Remedy != refused.Remedy {
		t.Errorf("a standby's closed port gives %+v", got)
	}
}
