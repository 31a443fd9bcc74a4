// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestFlood: whoever has the gateways' key gets a bounded share of process 1, also with all links (PROTOCOL 16.1). The time is virtual.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, l := NewHost(nil, slog.New(slog.DiscardHandler)), &guest{}
		for h.links[l] = true; len(h.links) < gatewaysMax; {
			h.links[&guest{}] = true
		}
		near, far := net.Pipe()
		const many = 1000
		go func() {
			_ = say(far, Question{Self: &view.Gateway{Name: "db", Ports: make([]view.GatewayPort, 2)}})
			_ = say(far, Question{Self: &view.Gateway{Name: "ports", Ports: make([]view.GatewayPort, portsMax+1)}})
			_ = say(far, Question{Self: &view.Gateway{Name: strings.Repeat("x", selfMax)}})
			_ = far.SetWriteDeadline(time.Time{})
			_, _ = far.Write([]byte(strings.Repeat("{}\n", many)))
			_ = far.Close()
		}()
		began := time.Now()
		_ = h.hear(t.Context(), near, l, "10.0.0.1")
		if took := time.Since(began); took < many*gatewaysMax*lineCost {
			t.Errorf("%d lines are read in %s", many, took)
		}
		if all := h.Gateways(); len(all) != 1 || all[0].Name != "db" {
			t.Errorf("the node keeps %.200v", all)
		}
	})
}
