// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

const (
	orderBytesMax = 4 << 10
	// orderMax bounds the wait for an order's outcome. A switchover waits for a checkpoint, which can take minutes.
	orderMax = 10 * time.Minute
	// upgradeMax is the same for an upgrade, which reads all data first.
	upgradeMax = 25 * time.Hour
)

// local answers on the local socket.
type local struct {
	opt   Options
	pulse pulse
}

// NewLocal makes the handler of the local socket: the status document, health, and orders.
func NewLocal(o Options) http.Handler {
	o.Log = orDiscard(o.Log)
	l := &local{opt: o}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+status.PathStatus, l.status)
	mux.HandleFunc("GET "+status.PathHealth, l.health)
	mux.HandleFunc("GET "+status.PathCA, l.ca)
	mux.HandleFunc("GET "+status.PathFacts, l.facts)
	mux.HandleFunc("POST "+status.PathRequest, l.request)
	mux.Handle(status.PathStore, storeHandler(o.Store))
	return mux
}

func (l *local) ca(w http.ResponseWriter, _ *http.Request) {
	if pem := l.opt.CA(); len(pem) > 0 {
		writeJSON(w, http.StatusOK, status.Outcome{OK: true, Message: string(pem)})
		return
	}
	writeJSON(w, http.StatusConflict, status.Outcome{Message: "this node is not part of a cluster yet"})
}

func (l *local) status(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, Status(l.opt.Node.View()))
}

func (l *local) facts(w http.ResponseWriter, r *http.Request) {
	f, err := l.opt.Facts(r.Context(), r.URL.Query().Get("node"))
	if err != nil {
		writeJSON(w, http.StatusConflict, status.Outcome{Message: err.Error()})
		return
	}
	writeJSON(w, http.StatusOK, f)
}

// health is for the health check of a container. The node is healthy while its loop runs, even if it waits for others. With
// ready=1 it must also serve or stream.
func (l *local) health(w http.ResponseWriter, r *http.Request) {
	v := l.opt.Node.View()
	a := l.pulse.alive(v, time.Now())
	if a.ok && r.URL.Query().Get("ready") != "" {
		a = inService(v)
	}
	code := http.StatusOK
	if !a.ok {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, outcome(v, a))
}

// outcome is a verdict with its reason, or with what the node does.
func outcome(v *view.View, a verdict) status.Outcome {
	if !a.ok {
		return status.Outcome{Message: a.why}
	}
	if v.State == nil && v.Removed == "" {
		return status.Outcome{OK: true, Message: notFormed(v)}
	}
	return status.Outcome{OK: true, Message: cmp.Or(v.Removed, v.Lacking(), wayOut(v), v.Decision)}
}

// notFormed says that a node is in no cluster, and what it waits for, once it knows that.
func notFormed(v *view.View) string {
	const text = "not part of a cluster yet"
	if why := cmp.Or(v.Forming, v.Decision); why != "" {
		return text + ": " + why
	}
	return text
}

// inService reports whether a node serves, with commits that return, or streams. The lag does not matter here, unlike for
// /readiness: a container that is behind is healthy, but a load balancer should not send readers to it.
func inService(v *view.View) verdict {
	switch {
	case v.Removed != "":
		return no(v.Removed)
	case v.Local.NoLogin != "":
		return no(v.Local.NoLogin)
	case v.Serving():
		if why := cmp.Or(refuses(v), waitsLong(v)); why != "" {
			return no(why)
		}
		return yes
	case v.State == nil:
		return no(notFormed(v))
	case role(v, v.Self) == status.RoleWitness && v.Registered:
		return yes
	case v.Local.Role == cluster.RoleFollowing && v.Local.Streaming:
		return yes
	}
	return no(cmp.Or(v.Lacking(), "neither serves nor streams: "+cmp.Or(wayOut(v), v.Decision)))
}

func (l *local) request(w http.ResponseWriter, r *http.Request) {
	var o cluster.Request
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, orderBytesMax))
	if err == nil {
		err = json.Unmarshal(body, &o)
	}
	if err != nil {
		writeJSON(w, http.StatusBadRequest, status.Outcome{Message: "read the order: " + err.Error()})
		return
	}
	if !slices.ContainsFunc(cluster.Operations(), func(known cluster.Operation) bool { return known.Op == o.Op }) {
		writeJSON(w, http.StatusBadRequest, status.Outcome{Message: "unknown order " + string(o.Op)})
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(patience(o) + writeTimeout)) // else the client hears of it in the status
	code, out := carryOut(r.Context(), l.opt, o)
	writeJSON(w, code, out)
}

// patience is how long the outcome of an order may take.
func patience(o cluster.Request) time.Duration {
	if o.Op == cluster.OpUpgrade {
		return upgradeMax
	}
	return orderMax
}

// carryOut gives an order to the node, waits for its end, and keeps account of it.
func carryOut(ctx context.Context, opt Options, o cluster.Request) (code int, out status.Outcome) {
	ctx, cancel := context.WithTimeout(ctx, patience(o))
	defer cancel()
	begun := time.Now()
	opt.Log.Info("order given", "action", o.Op, "peer", o.Target)
	res, err := opt.Node.Request(ctx, o)
	out = status.Outcome{OK: res.OK, Message: res.Msg, DurationMS: time.Since(begun).Milliseconds()}
	code, result := http.StatusOK, "ok"
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		out.OK, out.Message = false, "no outcome yet; the order may still be carried out"
		code, result = http.StatusGatewayTimeout, "error"
	case err != nil:
		out.OK, out.Message = false, err.Error()
		code, result = http.StatusInternalServerError, "error"
	case !out.OK:
		code, result = http.StatusConflict, "refused"
	}
	opt.Counters.request(o.Op, result)
	opt.Log.Info("order ended", "action", o.Op, "result", result, "reason", out.Message, "duration_ms", out.DurationMS)
	return code, out
}
