// SPDX-License-Identifier: Apache-2.0

package sockets

// When a cluster replaces a single server, a gateway takes over that server's Compose service, and mounts the nodes'
// socket directories. People look for the database in the gateway's container, because it has the server's name. So its
// errors and its log lead to the nodes. Their directories have the names of their Compose services.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
)

func joinNames(nodes []cluster.NodeName, separator string) string {
	names := make([]string, len(nodes))
	for i, node := range nodes {
		names[i] = string(node)
	}
	return strings.Join(names, separator)
}

func logCommand(nodes []cluster.NodeName) string {
	return "docker compose logs " + joinNames(nodes, " ")
}

// StartAdvice names the nodes that do not run, and the command that starts them. It returns "" if there are none.
func (n Nodes) StartAdvice(ctx context.Context) string {
	var stopped []cluster.NodeName
	for _, node := range n.names() {
		c, err := dialUnix(ctx, n.path(node, CommandSocket))
		if err == nil {
			_ = c.Close()
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) { // a killed node leaves its socket behind
			stopped = append(stopped, node)
		}
	}
	switch len(stopped) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("the node %s does not run. Start it with `docker compose up -d %[1]s`", stopped[0])
	}
	return fmt.Sprintf("the nodes %s do not run. Start them with `docker compose up -d %s`", joinNames(stopped, ", "), joinNames(stopped, " "))
}

const (
	guideInterval = time.Second
	// An outage is explained after the first delay, which a failover does not reach. It doubles up to the last.
	firstOutageDelay = 3 * time.Second
	lastOutageDelay  = time.Minute
)

// LogGuide writes into the gateway's log where that of Postgres is, and why there is no primary.
type LogGuide struct {
	Nodes
	Log *slog.Logger

	primary cluster.NodeName // at the last step
	outage  outage
}

// outage is a time without a primary. The zero value has not begun.
type outage struct {
	due    time.Time // when to look for the reason again
	delay  time.Duration
	reason string // that was logged last
}

// Run logs until ctx ends.
func (g *LogGuide) Run(ctx context.Context) {
	g.Log.Info("this is the gateway's log; that of Postgres is on the nodes", "command", logCommand(g.names()))
	for tick := time.Tick(guideInterval); ; {
		select {
		case <-ctx.Done():
			return
		case now := <-tick:
			g.step(ctx, now)
		}
	}
}

func (g *LogGuide) step(ctx context.Context, now time.Time) {
	before := g.primary
	g.primary = g.Primary()
	if g.primary == "" {
		g.explainOutage(ctx, now)
		return
	}
	g.outage = outage{}
	switch {
	case g.primary == before:
	case g.isMounted(g.primary):
		g.Log.Info("postgres logs its errors on the primary", "command", logCommand([]cluster.NodeName{g.directoryOf(g.primary)}))
	default:
		g.Log.Info("postgres logs its errors on the primary, which is on another machine", "peer", string(g.primary))
	}
}

func (g *LogGuide) explainOutage(ctx context.Context, now time.Time) {
	o := &g.outage
	if o.due.IsZero() {
		o.due, o.delay = now.Add(firstOutageDelay), firstOutageDelay
	}
	if now.Before(o.due) {
		return
	}
	o.due, o.delay = now.Add(o.delay), min(2*o.delay, lastOutageDelay)
	reason := g.whyNoPrimary(ctx)
	if reason == "" || reason == o.reason || ctx.Err() != nil {
		return
	}
	o.reason = reason
	g.Log.Warn("there is no primary", "reason", reason, "command", logCommand(g.names()))
}

// whyNoPrimary returns "" if the nodes see nothing wrong. The gateway then logs what is wrong with its links.
func (n Nodes) whyNoPrimary(ctx context.Context) string {
	node := n.choose(ctx)
	if node == "" {
		return n.whyNoneAnswers(ctx)
	}
	var doc status.Doc
	err := n.get(ctx, node, status.PathStatus, &doc)
	if err != nil {
		return cmp.Or(n.StartAdvice(ctx), "the status is unknown: "+err.Error())
	}
	if doc.Primary != "" || doc.Phase == status.PhaseFollowing {
		return ""
	}
	return describeOutage(verdict.Of(doc), n.StartAdvice(ctx))
}

// describeOutage is the top of the status in one line. A stopped node comes first, and replaces the status's remedies: the
// nodes cannot see that it is merely stopped, and go as far as a recovery.
func describeOutage(v verdict.Verdict, startAdvice string) string {
	var parts []string
	if startAdvice != "" {
		parts = append(parts, startAdvice)
	}
	for _, f := range v.Findings {
		isSerious := f.Level == verdict.Error || f.Level == verdict.Critical
		text := f.Reason()
		switch {
		case !isSerious:
		case startAdvice != "":
			parts = append(parts, text)
		default:
			parts = append(parts, strings.TrimSpace(text+" "+f.Remedy))
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "the primary is "+v.Primary)
}
