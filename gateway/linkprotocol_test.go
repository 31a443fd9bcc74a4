// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"encoding/json"
	"io"
	"testing"

	"github.com/pgquorum/pgquorum/internal/lookup"
)

// TestNodeRefusesOldGateway: from the first update on, and in the statistics that the status shows (PROTOCOL 2.5.g).
func TestNodeRefusesOldGateway(t *testing.T) {
	for release, c := range map[string]struct{ line, shut string }{
		"0.3.0": {`{"ask":1,"self":{"name":"db"},"knows_clients":true}`, gatewayTooOld},
		"0.4.0": {`{"ask":1,"self":{"name":"db"},"knows_clients":true,"guards_trust":true}`, ""},
	} {
		l, opt := labNodes(t, testTimeout)
		link, err := New(opt).dialNode(t.Context(), &lookup.Dialer{}, opt.Nodes[0])
		if err == nil {
			_, err = io.WriteString(link, c.line+"\n")
		}
		if err != nil {
			t.Fatal(err)
		}
		for lines, update := json.NewDecoder(link), (NodeUpdate{}); update.Answer == 0; {
			update = NodeUpdate{}
			if err := lines.Decode(&update); err != nil || update.Shut != c.shut {
				t.Fatalf("%s is blocked by %q (%v)", release, update.Shut, err)
			}
		}
		if linked := l.a.server.Gateways(); len(linked) != 1 || linked[0].Path.Failure != c.shut {
			t.Errorf("%s is shown as %+v", release, linked)
		}
		_ = link.Close()
	}
}
