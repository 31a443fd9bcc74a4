// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// `pgquorum doctor` looks for what may break Postgres later, such as a full disk or settings that differ. This file
// collects the material, and package doctor judges it: the status, and each node's facts, which are the results of the
// checks of its own container and its settings. Without a status, as in a gateway or a standalone server, it checks
// this container alone.

const factsTimeout = 5 * time.Second

// exitUnknown is doctor's exit code when no check failed, but some could not run.
const exitUnknown = 2

// Doctor checks the cluster and its containers. It exits with 1 if a check fails, and with 2 if one could not run.
func Doctor(ctx context.Context, c Call) int {
	a, code, done := c.parse("doctor")
	if done {
		return code
	}
	x := c.diagnose(ctx)
	if a.Bool(command.JSON) {
		return printJSON(c, x.checks, doctorExitCode(x.checks))
	}
	fmt.Fprint(c.Stdout, renderChecks(x.checks))
	return doctorExitCode(x.checks)
}

func doctorExitCode(checks []status.Check) int {
	worst := exitOK
	for _, check := range checks {
		switch {
		case check.State == doctor.Trouble:
			return exitFailure
		case check.State != doctor.OK && check.State != doctor.Note:
			worst = exitUnknown
		}
	}
	return worst
}

func renderChecks(checks []status.Check) string {
	var b strings.Builder
	for _, c := range checks {
		b.WriteString(wrap(fmt.Sprintf("%-8s %-9s ", c.State, c.Name), c.Text))
	}
	return b.String()
}

// diagnosis is what doctor and report collect.
type diagnosis struct {
	status   status.Doc
	err      error // why there is no status
	checks   []status.Check
	settings map[string]map[string]string // of Postgres, by node
}

func (c Call) diagnose(ctx context.Context) diagnosis {
	cl := c.client()
	x := diagnosis{settings: map[string]map[string]string{}}
	x.status, x.err = cl.status(ctx)
	if x.err != nil {
		here := doctor.Inspect(c.dataLocation(cl, x.err))
		if len(here.Settings) > 0 {
			x.settings["this node"] = here.Settings
		}
		x.checks = append(c.withoutStatus(ctx, cl, x.err), here.Checks...)
		return x
	}
	answers := cl.fetchFacts(ctx, x.status.Members)
	for name, a := range answers {
		if a.Err == nil {
			x.settings[name] = a.Settings
		}
	}
	x.checks = doctor.Cluster(x.status, answers)
	return x
}

// fetchFacts fetches every node's facts.
func (c *client) fetchFacts(ctx context.Context, members []status.Member) map[string]doctor.NodeFacts {
	ctx, cancel := context.WithTimeout(ctx, factsTimeout)
	defer cancel()
	answers := map[string]doctor.NodeFacts{}
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, m := range members {
		asked.Go(func() {
			a := doctor.NodeFacts{Asked: time.Now()} // a right clock on that node reads between Asked and Heard
			_, a.Err = c.call(ctx, http.MethodGet, status.PathFacts+"?node="+url.QueryEscape(m.Name), nil, &a.Facts)
			a.Heard = time.Now()
			mu.Lock()
			defer mu.Unlock()
			answers[m.Name] = a
		})
	}
	asked.Wait()
	return answers
}

// dataLocation returns where this container has its data.
func (c Call) dataLocation(cl *client, err error) doctor.DataLocation {
	switch {
	case errors.Is(err, errGateway):
		return doctor.DataLocation{}
	case cl.standalone, cl.inPlace:
		text, _ := os.ReadFile("/proc/1/cmdline") // if it is unreadable, the arguments are unknown
		return doctor.DataLocation{DataDir: c.Getenv("PGDATA"), Args: strings.Split(string(text), "\x00")}
	}
	return doctor.DataLocation{DataDir: c.Getenv("PGDATA"), StateDir: cmp.Or(c.Getenv("PGQUORUM_STATE_DIR"), defaultStateDir)}
}

// withoutStatus checks a container that has no cluster status: a gateway, a standalone server, or an unresponsive node.
func (c Call) withoutStatus(ctx context.Context, cl *client, err error) []status.Check {
	name := "node"
	switch {
	case errors.Is(err, errGateway):
		name = "gateway"
	case cl.standalone:
		name = "server"
	default:
		return append([]status.Check{
			{Name: name, State: doctor.Trouble, Text: err.Error()},
			{Name: "cluster", State: doctor.Unknown, Text: "unknown without the node"},
		}, c.checkPeers(ctx)...)
	}
	short, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	text, err := c.health(short, true, false)
	if err != nil {
		return append([]status.Check{{Name: name, State: doctor.Trouble, Text: err.Error()}}, c.checkPeers(ctx)...)
	}
	return []status.Check{{Name: name, State: doctor.OK, Text: text}}
}

func (c Call) peers() []string {
	return strings.FieldsFunc(c.Getenv("PGQUORUM_PEERS"), func(r rune) bool { return strings.ContainsRune(",; ", r) })
}

// checkPeers dials the cluster port of every peer.
func (c Call) checkPeers(ctx context.Context) []status.Check {
	var checks []status.Check
	for _, peer := range c.peers() {
		peer = peer[strings.IndexByte(peer, '=')+1:] // name=host
		address := peer
		if _, _, err := net.SplitHostPort(peer); err != nil {
			address = net.JoinHostPort(strings.Trim(peer, "[]"), cmp.Or(c.Getenv("PGQUORUM_RAFT_PORT"), "7432"))
		}
		check := status.Check{Name: "names", State: doctor.OK, Text: address + " answers"}
		d := net.Dialer{Timeout: healthTimeout}
		if conn, err := d.DialContext(ctx, "tcp", address); err != nil {
			check.State, check.Text = doctor.Trouble, err.Error()+": start that node, or fix its name or the network"
		} else {
			_ = conn.Close()
		}
		checks = append(checks, check)
	}
	return checks
}
