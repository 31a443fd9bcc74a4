// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// maxConcurrentCommands limits concurrent commands over HTTP. It exceeds one, so that a pause need not wait for a
// switchover.
const maxConcurrentCommands = 4

// CommandBody is the body of a command over HTTP. The first three fields are Patroni's.
type CommandBody struct {
	Leader      string `json:"leader,omitempty"`       // The current primary. If another node is primary, nothing is done.
	Candidate   string `json:"candidate,omitempty"`    // The new primary. Default: the best standby.
	ScheduledAt string `json:"scheduled_at,omitempty"` // Rejected: commands cannot be scheduled.
	Node        string `json:"node,omitempty"`         // The node to add or remove.
	MayLose     *bool  `json:"may_lose_commits,omitempty"`

	MayLoseSlots bool `json:"may_lose_slots,omitempty"` // Allow a switchover that loses logical replication slots.
}

// patroniAlternatives names the alternative to each Patroni endpoint that is not offered.
var patroniAlternatives = map[string]string{
	"/switchover":   "switchovers cannot be scheduled, so there is none to cancel",
	"/restart":      "restart the container",
	"/reload":       "run SELECT pg_reload_conf()",
	"/reinitialize": "nodes repair themselves; to force a new clone, restart the node with an empty volume",
	"/config":       "use the containers' environment variables, Postgres arguments, or ALTER SYSTEM",
}

// serveCommand executes a command over HTTP. The status codes are Patroni's: 400 if it is malformed or not offered, 412
// if it is not possible now, 503 if it failed.
func (f *httpHandler) serveCommand(w http.ResponseWriter, r *http.Request, path string) {
	end := func(code int, why string) { writeJSON(w, code, status.Outcome{Message: why}) }
	if code, why := f.authorize(r); code != 0 {
		end(code, why)
		return
	}
	all := cluster.Operations()
	i := slices.IndexFunc(all, func(o cluster.Operation) bool { return o.HTTP == path && !o.Asks })
	if i < 0 || r.Method != http.MethodPost {
		end(http.StatusBadRequest, cmp.Or(patroniAlternatives[path], "unknown command "+r.Method+" "+path))
		return
	}
	body, err := readCommandBody(w, r)
	if err != nil {
		end(http.StatusBadRequest, err.Error())
		return
	}
	request, code, why := body.request(all[i], f.opt.Node.View())
	if code != 0 {
		end(code, why)
		return
	}
	select {
	case f.commandSlots <- struct{}{}:
		defer func() { <-f.commandSlots }()
	default:
		end(http.StatusServiceUnavailable, fmt.Sprintf("%d commands are already in progress", maxConcurrentCommands))
		return
	}
	c := http.NewResponseController(w) // the default deadlines assume an immediate response
	_ = errors.Join(c.SetReadDeadline(time.Time{}), c.SetWriteDeadline(time.Now().Add(commandTimeout+writeTimeout)))
	code, out := executeRequest(r.Context(), f.opt, request)
	switch {
	case code == http.StatusConflict && strings.HasSuffix(out.Message, cluster.NothingDoneSuffix):
		code = http.StatusPreconditionFailed
	case code != http.StatusOK:
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, out)
}

// readCommandBody parses a body, which may be empty. It rejects unknown fields: a misspelt candidate must not promote
// an arbitrary node.
func readCommandBody(w http.ResponseWriter, r *http.Request) (o CommandBody, err error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err != nil || len(bytes.TrimSpace(b)) == 0 {
		return o, err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err = d.Decode(&o); err != nil {
		err = fmt.Errorf("parse the request: %w", err)
	}
	return o, err
}

// request validates the body and converts it to a cluster.Request. Otherwise it returns an HTTP status and a reason.
func (o CommandBody) request(op cluster.Operation, v *view.View) (r cluster.Request, code int, why string) {
	bad := func(why string) (cluster.Request, int, string) { return r, http.StatusBadRequest, why }
	primary := ""
	if v.State != nil {
		primary = string(v.State.NameOf(v.State.Primary()))
	}
	r = cluster.Request{Op: op.Op, Target: cluster.NameOf(cmp.Or(o.Candidate, o.Node)), MayLoseSlots: o.MayLoseSlots}
	switch {
	case o.ScheduledAt != "":
		return bad("scheduled_at is not supported: send the command when it is due, from cron for example")
	case o.Leader != "" && o.Leader == o.Candidate:
		return bad(o.Leader + " cannot switch over to itself")
	case o.Node != "" && !op.Names, o.Candidate != "" && !op.Target && !op.Loses, o.MayLose != nil && (!op.Loses || o.Candidate != ""),
		o.MayLoseSlots && !op.Slots && o.Candidate == "":
		return bad("invalid combination of fields for " + op.HTTP + ": see docs/reference/api.md")
	case op.Names && o.Node == "":
		return bad(`name the node: {"node": "pg4"}`)
	case op.Op == cluster.OpSwitchover && o.Leader == "": // so that a duplicate request does not switch over twice
		return bad(`name the current primary: {"leader": "pg1"}`)
	case op.Op == cluster.OpFailover && o.Candidate != "":
		r.Op = cluster.OpSwitchover // as with Patroni
	case op.Op == cluster.OpFailover && o.MayLose == nil:
		return bad(`name the candidate, or say whether acknowledged commits may be lost: {"may_lose_commits": false}`)
	case op.Loses:
		r.MayLose = *o.MayLose
	}
	if o.Leader != "" && o.Leader != primary {
		return r, http.StatusPreconditionFailed, fmt.Sprintf("the primary is %s, not %s%s", cmp.Or(primary, "nobody"), o.Leader, cluster.NothingDoneSuffix)
	}
	return r, 0, ""
}

// timeoutFor returns how long to wait for a request's result.
func timeoutFor(o cluster.Request) time.Duration {
	if o.Op == cluster.OpUpgrade {
		return upgradeTimeout
	}
	return commandTimeout
}

// executeRequest submits a request to the node, waits for the result, and logs and counts it.
func executeRequest(ctx context.Context, opt Options, o cluster.Request) (code int, out status.Outcome) {
	ctx, cancel := context.WithTimeout(ctx, timeoutFor(o))
	defer cancel()
	begun := time.Now()
	opt.Log.Info("command received", "action", o.Op, "peer", o.Target)
	res, err := opt.Node.Request(ctx, o)
	out = status.Outcome{OK: res.OK, Message: res.Msg, DurationMS: time.Since(begun).Milliseconds()}
	code, result := http.StatusOK, "ok"
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		out.OK, out.Message = false, "no result yet; the command may still complete"
		code, result = http.StatusGatewayTimeout, "error"
	case err != nil:
		out.OK, out.Message = false, err.Error()
		code, result = http.StatusInternalServerError, "error"
	case !out.OK:
		code, result = http.StatusConflict, "refused"
	}
	opt.Counters.request(o.Op, result)
	opt.Log.Info("command finished", "action", o.Op, "result", result, "reason", out.Message, "duration_ms", out.DurationMS)
	return code, out
}
