// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// An operator's commands over HTTP, such as POST /switchover. The handler checks the token, turns the route and the
// body into a cluster.Request, and waits while the node executes it. The local socket and the SQL functions share that
// last step, executeRequest. A timeout ends only the wait, so it is reported as an unknown outcome and not as a
// failure.

// maxConcurrentCommands limits concurrent commands over HTTP. It exceeds one, so that a pause need not wait for a
// switchover.
const maxConcurrentCommands = 4

// serveCommand executes a command over HTTP. The status codes are Patroni's: 202 if it is scheduled, 400 if it is
// malformed or not offered, 404 if there is nothing to cancel, 412 if it is not possible now, 503 if it failed or its outcome is unknown.
func (f *httpHandler) serveCommand(w http.ResponseWriter, r *http.Request, path string) {
	if code, why := f.authorize(r); code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
		return
	}
	if path == "/config" && r.Method == http.MethodPatch {
		f.servePatch(w, r)
		return
	}
	request, err := parseCommand(w, r, path, f.opt.Node.View())
	if _, unmet := errors.AsType[unmetCondition](err); unmet {
		writeJSON(w, http.StatusPreconditionFailed, refusal(err.Error()))
		return
	}
	if err != nil {
		writeJSON(w, http.StatusBadRequest, refusal(err.Error()))
		return
	}
	code, out := f.execute(w, r, request)
	switch {
	case code == http.StatusOK && request.At != 0:
		code = http.StatusAccepted
	case code == http.StatusPreconditionFailed && request.Cancel && nothingToCancel(f.opt.Node.View().State, request.Op):
		code = http.StatusNotFound
	}
	writeJSON(w, code, out)
}

func nothingToCancel(s *cluster.State, op cluster.Op) bool {
	return s != nil && ((op == cluster.OpRestart && !s.Restarting()) || (op == cluster.OpSwitchover && s.Scheduled == nil))
}

func outcomeOf(r cluster.Response) status.Outcome {
	return status.Outcome{OK: r.OK, Message: r.Msg, Outcome: string(r.Outcome), NeedsConfirmation: r.NeedsConfirmation}
}

func refusal(why string) status.Outcome { return outcomeOf(cluster.OutcomeRefused.Response(why)) }

// parseCommand converts an HTTP request to a cluster.Request.
func parseCommand(w http.ResponseWriter, r *http.Request, path string, v *view.View) (cluster.Request, error) {
	all := command.All()
	i := slices.IndexFunc(all, func(s command.Spec) bool { return s.Route == "POST "+path })
	switch {
	case path == "/config":
		return cluster.Request{}, errors.New("use PATCH /config, in which null resets a setting")
	case i >= 0 && r.Method == http.MethodDelete && all[i].Has(command.Cancel):
		return cluster.Request{Op: all[i].Op, Cancel: true}, nil
	case i < 0 || r.Method != http.MethodPost:
		why := "unknown command " + r.Method + " " + path
		if route := command.Named(cluster.Op(strings.ReplaceAll(path[1:], "/", " "))).Route; route != "" {
			why += ": use " + route
		}
		return cluster.Request{}, errors.New(why)
	}
	var body jsonObject
	if err := readBody(w, r, maxRequestBytes, &body); err != nil {
		return cluster.Request{}, err
	}
	return requestOf(all[i], body, v)
}

// execute executes a request for an HTTP client, and returns 200, 412 or 503.
func (f *httpHandler) execute(w http.ResponseWriter, r *http.Request, request cluster.Request) (int, status.Outcome) {
	slots := f.commandSlots
	if request.Op == cluster.OpRestart && !request.Cancel { // those who wait for a restart must not keep others from cancelling it
		slots = f.restartSlots
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	default:
		return http.StatusServiceUnavailable, refusal(fmt.Sprintf("%d commands are already in progress", maxConcurrentCommands))
	}
	c := http.NewResponseController(w) // the default deadlines assume an immediate response
	_ = errors.Join(c.SetReadDeadline(time.Time{}), c.SetWriteDeadline(time.Now().Add(timeoutFor(request)+writeTimeout)))
	code, out := executeRequest(r.Context(), f.opt, request)
	switch { // executeRequest has returned the codes of the local socket, and this port has Patroni's
	case cluster.Outcome(out.Outcome) == cluster.OutcomeRefused:
		code = http.StatusPreconditionFailed
	case code != http.StatusOK:
		code = http.StatusServiceUnavailable
	}
	return code, out
}

// timeoutFor returns how long to wait for a request's result.
func timeoutFor(o cluster.Request) time.Duration {
	if command.Named(o.Op).Slow {
		return longCommandTimeout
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
	result := "error"
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		code, res = http.StatusGatewayTimeout, cluster.OutcomeUnknown.Response("no result yet; the command may still complete")
	case err != nil:
		code, res = http.StatusInternalServerError, cluster.OutcomeUnknown.Response(err.Error())
	case res.OK:
		code, result = http.StatusOK, "ok"
	case res.Outcome == cluster.OutcomeRefused:
		code, result = http.StatusConflict, "refused"
	default:
		code = http.StatusConflict
	}
	out = outcomeOf(res)
	out.DurationMS = time.Since(begun).Milliseconds()
	opt.Counters.request(o.Op, result)
	reason := out.Message
	if o.Config != nil && err == nil { // the answer may quote a value or a rule with a password
		reason = ""
	}
	opt.Log.Info("command finished", "action", o.Op, "result", result, "reason", reason, "duration_ms", out.DurationMS)
	return code, out
}
