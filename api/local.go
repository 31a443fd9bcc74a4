// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The pgquorum command in a node's container talks to the node by HTTP over a Unix socket. Only root and the socket's
// owner can open it, so these handlers ask for no token and hide nothing. The container's health check uses it too.
//
// View.State is nil until the node is part of a cluster. It stays nil in a standby cluster, whose nodes follow another
// site without raft. A witness votes, but runs no Postgres.

const (
	maxRequestBytes = 4 << 10
	// maxConfigRequestBytes fits the largest configuration, even if JSON needs six bytes for each of its own.
	maxConfigRequestBytes = 6*cluster.ConfigBytesMax + maxRequestBytes
	// commandTimeout bounds the wait for a command's result.
	commandTimeout = 10 * time.Minute
	// longCommandTimeout is the same for commands whose duration depends on the amount of data or WAL. The client
	// decides how long it waits for them.
	longCommandTimeout = 25 * time.Hour
)

// localHandler serves the local socket.
type localHandler struct {
	opt      Options
	liveness livenessTracker
	rejoined rejoinTracker
}

// NewLocal returns the handler of the local socket: status, health and commands.
func NewLocal(o Options) http.Handler {
	o.Log = orDiscard(o.Log)
	l := &localHandler{opt: o}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+status.PathStatus, l.status)
	mux.HandleFunc("GET "+status.PathHealth, l.health)
	mux.HandleFunc("GET "+status.PathCA, l.ca)
	mux.HandleFunc("GET "+status.PathFacts, l.facts)
	mux.HandleFunc("GET "+status.PathConfig, l.config)
	mux.HandleFunc("GET "+status.PathConfigHistory, l.configHistory)
	mux.HandleFunc("GET "+status.PathClient, l.client)
	mux.HandleFunc("POST "+status.PathRequest, l.request)
	mux.Handle(status.PathStore, storeHandler(o.Store))
	return mux
}

func (l *localHandler) ca(w http.ResponseWriter, _ *http.Request) {
	if pem := l.opt.CA(); len(pem) > 0 {
		writeJSON(w, http.StatusOK, status.Outcome{OK: true, Message: string(pem)})
		return
	}
	writeJSON(w, http.StatusConflict, status.Outcome{Message: "this node is not part of a cluster yet"})
}

func (l *localHandler) status(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, Status(l.opt.Node.View()))
}

func (l *localHandler) facts(w http.ResponseWriter, r *http.Request) {
	f, err := l.opt.Facts(r.Context(), r.URL.Query().Get("node"))
	if err != nil {
		writeJSON(w, http.StatusConflict, status.Outcome{Message: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, f)
}

func (l *localHandler) config(w http.ResponseWriter, r *http.Request) {
	c, err := NodeConfig(r.Context(), l.opt, r.URL.Query().Get("node"))
	if err != nil {
		writeJSON(w, http.StatusConflict, status.Outcome{Message: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, c)
}

func (l *localHandler) client(w http.ResponseWriter, r *http.Request) {
	pid, err := strconv.ParseUint(r.URL.Query().Get("pid"), 10, 31)
	switch {
	case err != nil:
		writeJSON(w, http.StatusBadRequest, status.Outcome{Message: "pid must be the process ID of a backend"})
		return
	case l.opt.Client == nil:
		writeJSON(w, http.StatusConflict, status.Outcome{Message: "this node runs no Postgres"})
		return
	}
	c, err := l.opt.Client(r.Context(), r.URL.Query().Get("node"), uint32(pid))
	if err != nil {
		writeJSON(w, http.StatusConflict, status.Outcome{Message: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, c)
}

func (l *localHandler) configHistory(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, ConfigHistory(l.opt.Node.View()))
}

// health serves the container's health check. The node is healthy while its loop runs, even if it waits for other
// nodes. With ready=1 it must also serve or stream, and with rejoined=1 it must have been in sync once.
func (l *localHandler) health(w http.ResponseWriter, r *http.Request) {
	v := l.opt.Node.View()
	a := l.liveness.check(v, time.Now())
	if a.ok && r.URL.Query().Get("ready") != "" {
		a = inService(v)
	}
	if a.ok && r.URL.Query().Get("rejoined") != "" {
		a = l.rejoined.check(r.Context(), v, l.opt.FirstTask)
	}
	code := http.StatusOK
	if !a.ok {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, healthOutcome(v, a))
}

// healthOutcome adds to a check's result the reason for a failure, or what the node is doing.
func healthOutcome(v *view.View, a checkResult) status.Outcome {
	if !a.ok {
		return status.Outcome{Message: a.why}
	}
	if v.State == nil && v.Removed == "" {
		return status.Outcome{OK: true, Message: notFormed(v)}
	}
	return status.Outcome{OK: true, Message: cmp.Or(v.Removed, v.QuorumAdvice(), remedy(v), v.Decision)}
}

// notFormed describes a node that is in no cluster yet, and what it waits for, if known.
func notFormed(v *view.View) string {
	const text = "not part of a cluster yet"
	if f := v.OwnFollower(); f != nil {
		return followerHealth(f)
	}
	if isStandbyWitness(v) {
		return "the witness of a standby cluster"
	}
	if why := cmp.Or(v.Forming, v.Decision); why != "" {
		return text + ": " + why
	}
	return text
}

// inService reports whether a node serves and its commits complete, or streams. Unlike /readiness it ignores lag: a
// lagging container is healthy, though a load balancer should avoid it.
func inService(v *view.View) checkResult {
	switch {
	case v.Removed != "":
		return checkFailed(v.Removed)
	case v.Local.NoLogin != "":
		return checkFailed(v.Local.NoLogin)
	case v.Serving():
		if why := cmp.Or(readOnlyReason(v), longCommitWait(v)); why != "" {
			return checkFailed(why)
		}
		return checkPassed
	case v.State == nil && !v.Local.Streaming && !isStandbyWitness(v):
		return checkFailed(notFormed(v))
	case v.State == nil: // a standby cluster
		return checkPassed
	case role(v, v.Self) == status.RoleWitness && v.Registered: // the raft log has this start of it
		return checkPassed
	case v.Local.Role == cluster.RoleFollowing && v.Local.Streaming:
		return checkPassed
	}
	return checkFailed(cmp.Or(v.QuorumAdvice(), "neither serves nor streams: "+cmp.Or(remedy(v), v.Decision)))
}

func (l *localHandler) request(w http.ResponseWriter, r *http.Request) {
	var o cluster.Request
	body, err := readAtMost(w, r, maxConfigRequestBytes)
	if err == nil {
		err = json.Unmarshal(body, &o)
	}
	if err != nil {
		writeJSON(w, http.StatusBadRequest, status.Outcome{Message: "parse the request: " + err.Error()})
		return
	}
	if command.Named(o.Op).Build == nil {
		writeJSON(w, http.StatusBadRequest, status.Outcome{Message: "unknown command " + string(o.Op)})
		return
	}
	// A command may outlast the server's write timeout. If the deadline cannot be moved, the status shows the result.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeoutFor(o) + writeTimeout))
	code, out := executeRequest(r.Context(), l.opt, o)
	writeJSON(w, code, out)
}
