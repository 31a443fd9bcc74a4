// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api"
)

// TestMessageNamesTheProject: the text begins like the status. The keys that receivers match stay as they were.
func TestMessageNamesTheProject(t *testing.T) {
	for _, c := range []struct{ cluster, project, text, keys string }{
		{"", "", "pgquorum: ", `"cluster":"pgquorum","node"`},
		{"", "shop", "shop: ", `"cluster":"pgquorum","project":"shop"`},
		{"main", "shop", "main: ", `"cluster":"main","project":"shop"`},
	} {
		w := newWorld(t)
		v := w.view(1)
		v.ClusterName, v.Project = c.cluster, c.project
		m := moment{v, cmp.Or(c.cluster, "pgquorum"), w.time(), api.Status(v)}.message(Failover, "2", "")
		body, err := json.Marshal(m)
		if err != nil || m.Text != c.text || m.ID != "c1-failover-2" || !strings.Contains(string(body), c.keys) {
			t.Errorf("%+v: %s (%v)", c, body, err)
		}
	}
}
