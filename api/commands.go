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
	"github.com/pgquorum/pgquorum/cluster/view"
)

// maxConcurrentCommands limits concurrent commands over HTTP. It exceeds one, so that a pause need not wait for a
// switchover.
const maxConcurrentCommands = 4

// serveCommand executes a command over HTTP. The status codes are Patroni's: 202 if it is scheduled, 400 if it is
// malformed or not offered, 404 if there is nothing to cancel, 412 if it is not possible now, 503 if it failed.
func (f *httpHandler) serveCommand(w http.ResponseWriter, r *http.Request, path string) {
	if code, why := f.authorize(r); code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
		return
	}
	if path == "/config" && r.Method == http.MethodPatch {
		f.servePatch(w, r)
		return
	}
	request, code, why := parseCommand(w, r, path, f.opt.Node.View())
	if code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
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
	return s != nil && (op == cluster.OpRestart && !s.Restarting() || op == cluster.OpSwitchover && s.Scheduled == nil)
}

// parseCommand converts an HTTP request to a cluster.Request. Otherwise it returns an HTTP status and a reason.
func parseCommand(w http.ResponseWriter, r *http.Request, path string, v *view.View) (request cluster.Request, code int, why string) {
	all := cluster.Operations()
	i := slices.IndexFunc(all, func(o cluster.Operation) bool { return o.HTTP == path && !o.Asks })
	switch {
	case path == "/config":
		return badRequest("use PATCH /config, in which null resets a setting")
	case i >= 0 && r.Method == http.MethodDelete && all[i].Cancels:
		return cluster.Request{Op: all[i].Op, Cancel: true}, 0, ""
	case i < 0 || r.Method != http.MethodPost:
		return badRequest("unknown command " + r.Method + " " + path)
	}
	body := bodyOf(all[i].Op)
	if err := readBody(w, r, maxRequestBytes, body); err != nil {
		return badRequest(err.Error())
	}
	return body.request(all[i], v)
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
		return http.StatusServiceUnavailable, status.Outcome{Message: fmt.Sprintf("%d commands are already in progress", maxConcurrentCommands)}
	}
	c := http.NewResponseController(w) // the default deadlines assume an immediate response
	_ = errors.Join(c.SetReadDeadline(time.Time{}), c.SetWriteDeadline(time.Now().Add(timeoutFor(request)+writeTimeout)))
	code, out := executeRequest(r.Context(), f.opt, request)
	switch {
	case code == http.StatusConflict && strings.HasSuffix(out.Message, cluster.NothingDoneSuffix):
		code = http.StatusPreconditionFailed
	case code != http.StatusOK:
		code = http.StatusServiceUnavailable
	}
	return code, out
}

// timeoutFor returns how long to wait for a request's result.
func timeoutFor(o cluster.Request) time.Duration {
	if slices.Contains([]cluster.Op{cluster.OpUpgrade, cluster.OpRestart, cluster.OpSwitchover, cluster.OpRotateKeys}, o.Op) {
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
	reason := out.Message
	if o.Config != nil && err == nil { // the answer may quote a value or a rule with a password
		reason = ""
	}
	opt.Log.Info("command finished", "action", o.Op, "result", result, "reason", reason, "duration_ms", out.DurationMS)
	return code, out
}
