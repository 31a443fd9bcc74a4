// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSpreadReports: the status and the webhook name the machines. A lost one raises an alarm, and planned work does not.
func TestSpreadReports(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root, needs.Alone)
	p := startProject(t)
	p.removeUser(first)
	hook := p.startWebhook()
	p.run(first, initHosts("10.0.0.1,10.0.0.2,10.0.0.3")+"echo PGQUORUM_NOTIFY="+hook.url+" >>pgquorum-db/settings.env; "+deployLine)
	p.primary(first)
	p.run(second, "docker compose exec -T db pgquorum status", `primary +db1 \(10.0.0.1\)`, `db3 +standby .* 10.0.0.3\n`, `gateway-db2 +10.0.0.2 `)

	machines := []string{first, second, third}
	for _, machine := range machines {
		p.sh(machine, "docker compose stop db")
	}
	p.await(first, nodeCommand+"status | grep 'has no gateway at the moment'")
	for _, machine := range machines {
		p.sh(machine, "docker start $(docker compose ps -aq db)")
	}
	p.run(first, "echo PGQUORUM_DRAIN=2s >>pgquorum-db/settings.env; "+deployLine)
	primary := p.primary(first)
	p.sh(first, "[ "+primary+" != db1 ]")

	lost := slices.Index([]string{"db1", "db2", "db3"}, primary)
	p.sh(first, "docker compose stop db-node") // for longer than a lost node takes to be reported
	p.await(machines[lost], nodeCommand+`status | grep -E 'db1 \(10.0.0.1\) has been unreachable for [2-9][0-9] s'`)
	p.run(machines[lost], nodeCommand+"status --json || true", `"stopped": true`)
	p.sh(first, "docker compose start db-node")
	p.primary(first)
	if alarms := slices.DeleteFunc(hook.texts(), func(text string) bool { return strings.Contains(text, "Switchover") }); len(alarms) > 0 {
		t.Errorf("planned work has sent %q", alarms)
	}

	p.must(p.lab.PowerCut(p.ctx, machines[lost]))
	cutAt, named := time.Now(), fmt.Sprintf("%s (10.0.0.%d)", primary, lost+1)
	p.must(docker.Wait(harness.Deadline(t, 90*time.Second), "the alarms", func(context.Context) error { // a stopped node takes two minutes
		all := strings.Join(hook.texts(), "\n")
		return harness.ErrorIf(!strings.Contains(all, "Failover from "+named) || !strings.Contains(all, named+" is unreachable"), all)
	}))
	t.Logf("after %s the webhook has %q", time.Since(cutAt).Round(time.Second), hook.texts())
	hosts := []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
	hosts[lost] = "NEW_ADDRESS"
	p.run(first, "docker restart $(docker compose ps -q db-node)") // it must not forget where the lost node was
	p.await(first, nodeCommand+"status | grep -F '"+named+"'")
	p.await(first, nodeCommand+"status | grep -F '"+deployLine+" --hosts "+strings.Join(hosts, ",")+"'")
	p.run(first, nodeCommand+"status || true; "+nodeCommand+"history", "on 10.0.0.1")
}

// webhook keeps the texts that it has received.
type webhook struct {
	url      string
	mu       sync.Mutex
	received []string
}

func (p *project) startWebhook() *webhook {
	hook := &webhook{}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		if err := json.NewDecoder(r.Body).Decode(&message); err != nil {
			p.t.Error(err)
		}
		hook.mu.Lock()
		defer hook.mu.Unlock()
		hook.received = append(hook.received, message.Text)
	}))
	p.t.Cleanup(server.Close)
	address, err := p.lab.Forward(p.ctx, server.Listener.Addr().String())
	p.must(err)
	hook.url = "http://" + address + "/"
	return hook
}

func (w *webhook) texts() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.received)
}
