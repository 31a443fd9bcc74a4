// SPDX-License-Identifier: Apache-2.0

package guardian

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

const (
	// startLimit is how long a node may take before it runs any of Postgres' programs.
	startLimit = time.Minute
	// stopHeadStart is how long the node has for the stop, before Postgres is told directly.
	stopHeadStart = time.Second
	// tidyLimit is how long the node may go on after a stop, to save the last WAL.
	tidyLimit = 90 * time.Second

	firstRetry, lastRetry = time.Second, 5 * time.Minute
	serverPoll            = 100 * time.Millisecond
)

// ReportFD is the descriptor to which a node writes its Report.
const ReportFD = 3

// Send writes the report in the node's process.
func (r Report) Send(to *os.File) { _ = json.NewEncoder(to).Encode(r) } // without it, the guardian assumes a crash

// Volume is what the guardian has to know of the data.
type Volume interface {
	// Postmaster returns the PID of the server that runs on it in this container, or zero.
	Postmaster() int
	// NoPlain returns why the plain server must not start, or "".
	NoPlain() string
	// Plain prepares the start of that server.
	Plain() proc.Spec
	// Refound gives up the node's state.
	Refound() error
}

// Guardian runs a node in place.
type Guardian struct {
	Children *proc.Children
	Signals  <-chan os.Signal
	Log      *slog.Logger
	Node     proc.Spec
	Volume   Volume
	// Patient lifts the limit of a start, because the user has ordered work that reads all data first.
	Patient bool
	// Explain answers for the status, and calls the webhook, until ctx ends.
	Explain func(ctx context.Context, why string, serves bool)

	stopping bool
	logged   string
}

// Run returns the container's exit code, when Postgres has exited.
func (g *Guardian) Run() int {
	refounded := false
	for pause := firstRetry; ; {
		began := time.Now()
		r := g.runNode()
		if time.Since(began) > lastRetry {
			pause = firstRetry
		}
		doubt, serves := g.Volume.NoPlain(), g.Volume.Postmaster() != 0
		switch decide(situation{outcome: r.Outcome, stopping: g.stopping, serverRuns: serves, refounded: refounded, mayBePlain: doubt == ""}) {
		case stepExit:
			g.stopping = true
			g.signalServer(syscall.SIGINT)
			g.awaitServer(0)
			return r.Code
		case stepRefound:
			refounded = true
			g.Log.Warn("the history of this node begins again with its present data", "reason", r.Why)
			if err := g.Volume.Refound(); err != nil {
				g.Log.Error("give up the node's state", "err", err)
			}
		case stepPlain:
			return g.runPlain(r.Why)
		case stepRetry:
			if !serves && doubt != r.Why {
				r.Why += "; Postgres cannot run without pgquorum, because " + doubt
			}
			stop := g.explain(r.Why, serves)
			g.pause(pause, serves)
			stop()
			pause = min(2*pause, lastRetry)
			switch {
			case g.stopping:
				return 0
			case serves && g.Volume.Postmaster() == 0: // how it has exited is not known
				return 1
			}
		}
	}
}

// runNode returns when the node has ended.
func (g *Guardian) runNode() Report {
	from, to, err := os.Pipe()
	if err != nil {
		return Report{Outcome: Failed, Why: err.Error()}
	}
	defer from.Close()
	spec := g.Node
	spec.ExtraFiles = []*os.File{to}
	node, err := g.Children.Start(spec)
	_ = to.Close()
	if err != nil {
		return Report{Outcome: Failed, Why: err.Error()}
	}
	r := Report{Outcome: Failed, Why: g.watch(node)}
	_ = from.SetReadDeadline(time.Now().Add(time.Second))
	if json.NewDecoder(from).Decode(&r) != nil && r.Why == "" {
		r.Why = "its process has ended: " + node.Exit().String()
	}
	return r
}

// watch passes signals on until the node has exited. It kills one that holds Postgres or the container up, and says so.
func (g *Guardian) watch(node *proc.Child) (killed string) {
	check := time.After(startLimit)
	var headStart <-chan time.Time
	for {
		select {
		case <-node.Ended():
			return killed
		case sig := <-g.Signals:
			wasStopping := g.stopping
			if g.noteStop(sig) && !wasStopping {
				_ = node.Signal(syscall.SIGINT) // a second request would make it kill Postgres
				headStart, check = time.After(stopHeadStart), time.After(tidyLimit)
			}
			if sig == syscall.SIGHUP || sig == syscall.SIGQUIT {
				g.signalServer(sig.(syscall.Signal))
			}
			if sig == syscall.SIGHUP || sig == syscall.SIGUSR1 {
				_ = node.Signal(sig.(syscall.Signal))
			}
		case <-headStart:
			g.signalServer(syscall.SIGINT)
		case <-check:
			works := runsPostgres()
			switch {
			case g.stopping && works:
				check = time.After(tidyLimit)
			case g.stopping || (!works && !g.Patient && g.Volume.NoPlain() == ""):
				killed = "it has not started Postgres within " + startLimit.String()
				_ = node.Kill()
			}
		}
	}
}

// runsPostgres reports whether a server or one of its tools descends from this process.
func runsPostgres() bool {
	all, err := procfs.List()
	return err != nil || slices.ContainsFunc(procfs.Descendants(all, os.Getpid()), func(p procfs.Process) bool {
		return p.IsPostgres() || strings.HasPrefix(p.Comm(), "pg_")
	})
}

// noteStop remembers a signal that asks the container to stop, and reports whether this is one.
func (g *Guardian) noteStop(sig os.Signal) bool {
	stops := proc.IsStop(sig)
	g.stopping = g.stopping || stops
	return stops
}

func (g *Guardian) signalServer(sig syscall.Signal) {
	if pid := g.Volume.Postmaster(); pid != 0 {
		_ = proc.Signal(pid, sig) // it may have exited meanwhile
	}
}

// pause waits before the next node. It ends early with the container, or with a server that serves.
func (g *Guardian) pause(d time.Duration, serves bool) {
	if serves {
		g.awaitServer(d)
		return
	}
	for end := time.After(d); !g.stopping; {
		select {
		case sig := <-g.Signals:
			g.noteStop(sig)
		case <-end:
			return
		}
	}
}

// awaitServer passes signals on to a server that a node has left running, until it has exited. Unless the container is
// stopping, it gives up after limit.
func (g *Guardian) awaitServer(limit time.Duration) {
	for end := time.Now().Add(limit); g.Volume.Postmaster() != 0 && (g.stopping || time.Now().Before(end)); {
		select {
		case sig := <-g.Signals:
			if g.noteStop(sig) || sig == syscall.SIGHUP {
				g.signalServer(sig.(syscall.Signal))
			}
		case <-time.After(serverPoll):
		}
	}
}

// runPlain runs the server as the image would have.
func (g *Guardian) runPlain(why string) int {
	server, err := g.Children.Start(g.Volume.Plain())
	if err != nil {
		g.Log.Error("start postgres", "err", err)
		return 1
	}
	defer g.explain(why, true)()
	for {
		select {
		case <-server.Ended():
			return server.Exit().Status()
		case sig := <-g.Signals:
			if g.noteStop(sig) || sig == syscall.SIGHUP || sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2 {
				_ = server.Signal(sig.(syscall.Signal))
			}
		}
	}
}

// explain reports a failure until stop is called.
func (g *Guardian) explain(why string, serves bool) (stop func()) {
	why = strings.Join(strings.Fields(strings.ReplaceAll(why, "\n", "; ")), " ")
	switch {
	case why == g.logged:
	case serves:
		g.Log.Error("postgres runs without pgquorum, so no backups are taken", "reason", why)
	default:
		g.Log.Error("postgres cannot start", "reason", why)
	}
	g.logged = why
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.Explain(ctx, why, serves)
	}()
	return func() {
		cancel()
		<-done
	}
}
