// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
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

// ordersMax is how many orders from the network may be under way at a time. It is not one, because a pause must not wait for a
// switchover.
const ordersMax = 4

// Order is the body of an order over HTTP. The first three names are Patroni's.
type Order struct {
	Leader      string `json:"leader,omitempty"`       // the primary that is to hand over. If another node is primary now, nothing is done
	Candidate   string `json:"candidate,omitempty"`    // the next primary; absent: the best standby
	ScheduledAt string `json:"scheduled_at,omitempty"` // refused: there are no orders for later
	Node        string `json:"node,omitempty"`         // the node to add or to remove
	MayLose     *bool  `json:"may_lose_commits,omitempty"`

	MayLoseSlots bool `json:"may_lose_slots,omitempty"` // a switchover may destroy logical slots
}

// instead says how to do what Patroni's API has and this one has not.
var instead = map[string]string{
	"/switchover":   "no order is ever put off to a later time, so there is none to take back",
	"/restart":      "start the container again",
	"/reload":       "run SELECT pg_reload_conf()",
	"/reinitialize": "a node repairs itself; for a new copy of all data, start it with an empty volume",
	"/config":       "settings are variables of the containers, the arguments for Postgres, and ALTER SYSTEM",
}

// sentToken is what a client sends to be known: as Authorization: Bearer, or as the password of any user, which Patroni's clients do.
func sentToken(r *http.Request) string {
	if _, password, ok := r.BasicAuth(); ok {
		return password
	}
	given, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	return given
}

// knows reports whether a request has the token. The time that it takes says nothing about the token.
func (f *front) knows(r *http.Request) bool {
	given := sha256.Sum256([]byte(sentToken(r)))
	is := func(token string) bool {
		want := sha256.Sum256([]byte(token))
		return token != "" && subtle.ConstantTimeCompare(given[:], want[:]) == 1
	}
	return is(f.opt.Token) || is(f.opt.VerbatimToken)
}

// leaked is the answer to the right token without TLS, whatever was asked.
const leaked = "the token came without TLS, so others may have read it: use https, and change PGQUORUM_API_TOKEN on all nodes"

// stranger says why a request may neither give orders nor use the store, and with which code; empty: it may.
func (f *front) stranger(r *http.Request) (code int, why string) {
	switch {
	case f.opt.Token == "":
		return http.StatusForbidden, "this port takes no orders and has no store, because PGQUORUM_API_TOKEN is not set"
	case r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "": // a browser adds the token for whatever page asks
		return http.StatusForbidden, "no web page may do this"
	case r.TLS == nil:
		return http.StatusForbidden, "this needs TLS: use https"
	case !f.knows(r):
		return http.StatusUnauthorized, "this needs the header Authorization: Bearer, with the value of PGQUORUM_API_TOKEN"
	}
	return 0, ""
}

// order carries out an order from the network. Its codes are Patroni's: 400 for what cannot be understood or is not offered, 412 if
// the order cannot be carried out now, 503 if it failed.
func (f *front) order(w http.ResponseWriter, r *http.Request, path string) {
	end := func(code int, why string) { writeJSON(w, code, status.Outcome{Message: why}) }
	if code, why := f.stranger(r); code != 0 {
		end(code, why)
		return
	}
	all := cluster.Operations()
	i := slices.IndexFunc(all, func(o cluster.Operation) bool { return o.HTTP == path && !o.Asks })
	if i < 0 || r.Method != http.MethodPost {
		end(http.StatusBadRequest, cmp.Or(instead[path], "there is no order "+r.Method+" "+path))
		return
	}
	body, err := readOrder(w, r)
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
	case f.orders <- struct{}{}:
		defer func() { <-f.orders }()
	default:
		end(http.StatusServiceUnavailable, fmt.Sprintf("%d orders are under way already", ordersMax))
		return
	}
	c := http.NewResponseController(w) // the usual time is for answers at once
	_ = errors.Join(c.SetReadDeadline(time.Time{}), c.SetWriteDeadline(time.Now().Add(orderMax+writeTimeout)))
	code, out := carryOut(r.Context(), f.opt, request)
	switch {
	case code == http.StatusConflict && strings.HasSuffix(out.Message, cluster.Undone):
		code = http.StatusPreconditionFailed
	case code != http.StatusOK:
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, out)
}

// readOrder reads a body, which may be empty. It refuses names that it does not know: who writes canidate must not get any node.
func readOrder(w http.ResponseWriter, r *http.Request) (o Order, err error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, orderBytesMax))
	if err != nil || len(bytes.TrimSpace(b)) == 0 {
		return o, err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err = d.Decode(&o); err != nil {
		err = fmt.Errorf("read the order: %w", err)
	}
	return o, err
}

// request makes the node's order of the client's. If it cannot, it says why, and with which code.
func (o Order) request(op cluster.Operation, v *view.View) (r cluster.Request, code int, why string) {
	bad := func(why string) (cluster.Request, int, string) { return r, http.StatusBadRequest, why }
	primary := ""
	if v.State != nil {
		primary = string(v.State.NameOf(v.State.Primary()))
	}
	r = cluster.Request{Op: op.Op, Target: cluster.NameOf(cmp.Or(o.Candidate, o.Node)), MayLoseSlots: o.MayLoseSlots}
	switch {
	case o.ScheduledAt != "":
		return bad("scheduled_at is not offered: give the order when it is due, from cron for example")
	case o.Leader != "" && o.Leader == o.Candidate:
		return bad(o.Leader + " cannot hand over to itself")
	case o.Node != "" && !op.Names, o.Candidate != "" && !op.Target && !op.Loses, o.MayLose != nil && (!op.Loses || o.Candidate != ""),
		o.MayLoseSlots && !op.Slots && o.Candidate == "":
		return bad("the order " + op.HTTP + " does not go with all of that: see docs/http.md")
	case op.Names && o.Node == "":
		return bad(`name the node: {"node": "pg4"}`)
	case op.Op == cluster.OpSwitchover && o.Leader == "": // so an order that arrives twice does not hand over twice
		return bad(`name the primary that is to hand over: {"leader": "pg1"}`)
	case op.Op == cluster.OpFailover && o.Candidate != "":
		r.Op = cluster.OpSwitchover // as with Patroni
	case op.Op == cluster.OpFailover && o.MayLose == nil:
		return bad(`name the candidate, or say whether acknowledged commits may be lost: {"may_lose_commits": false}`)
	case op.Loses:
		r.MayLose = *o.MayLose
	}
	if o.Leader != "" && o.Leader != primary {
		return r, http.StatusPreconditionFailed, fmt.Sprintf("the primary is %s, not %s%s", cmp.Or(primary, "nobody"), o.Leader, cluster.Undone)
	}
	return r, 0, ""
}
