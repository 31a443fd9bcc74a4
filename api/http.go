// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	_ "embed" // the page
	"encoding/json"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/store"
)

// Node is the node that the front ends show.
type Node interface {
	// View is cheap, and always says what is true now.
	View() *view.View
	// Request carries out an operator's order, gives it an ID, and returns when it has ended. An error means that the order
	// could not be given at all. A refusal is a Response that is not OK.
	Request(ctx context.Context, r cluster.Request) (cluster.Response, error)
}

// Options are what the front ends need.
type Options struct {
	Node     Node
	Log      *slog.Logger
	Port     int                                                          // of the HTTP API, the same on every node; 0: the addresses of the other nodes are not shown
	CA       func() []byte                                                // the certificate by which clients verify Postgres, PEM; empty: not known yet
	Facts    func(ctx context.Context, node string) (status.Facts, error) // of this node, if none is named
	Counters *Counters                                                    // nil: there are only the metrics that are computed from the View
	Store    *store.Desk
	Token    string // who sends it over TLS may give orders on the network; empty: nobody may

	VerbatimToken string // another spelling of Token, with quotes for example; empty: there is none
}

// stuckAfter is how long the node's clock may stand still before the node counts as dead. A step takes microseconds; the rest
// is for a machine that swaps.
const stuckAfter = 10 * time.Second

// check is one health check on a view.
type check func(*view.View, url.Values) verdict

// checks are Patroni's health checks by path.
func checks() map[string]check {
	return map[string]check{
		"/": isPrimary, "/primary": isPrimary, "/master": isPrimary,
		"/read-write": isPrimary, "/leader": isPrimary,
		"/standby-leader": isStandbyLeader, "/standby_leader": isStandbyLeader,
		"/replica": isReplica, "/read-only": isReadOnly,
		"/sync": isSync, "/synchronous": isSync, "/quorum": isSync,
		"/async": isAsync, "/asynchronous": isAsync,
		"/read-only-sync": isReadOnlySync, "/read-only-synchronous": isReadOnlySync,
		"/read-only-quorum": isReadOnlySync,
		"/health":           isHealthy, "/readiness": isReady,
	}
}

// page shows /status to people. It needs nothing but that.
//
//go:embed page.html
var page []byte

// front answers on the network.
type front struct {
	opt     Options
	checks  map[string]check
	pulse   pulse
	metrics http.Handler
	asking  chan struct{} // has a place for the one who asks about a transaction; the others wait
	orders  chan struct{}
}

// Bounds of questions about transactions. The primary has to read its log for each, and strangers may ask.
const (
	askingMax   = 5 * time.Second
	askingPause = 10 * time.Millisecond // after each
)

// NewHTTP makes the handler for the network: the page, Patroni's health checks and documents, metrics, orders, and the store.
func NewHTTP(o Options) http.Handler {
	o.Log = orDiscard(o.Log)
	gather := prometheus.Gatherers{NewRegistry(o.Node, o.Counters), prometheus.DefaultGatherer}
	return &front{opt: o, checks: checks(), asking: make(chan struct{}, 1), orders: make(chan struct{}, ordersMax), metrics: promhttp.HandlerFor(gather, promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 4, Timeout: 5 * time.Second,
	})}
}

func orDiscard(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l
}

// ServeHTTP answers HEAD and OPTIONS as GET, without the body: that is what load balancers send.
func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := "/" + strings.Trim(r.URL.Path, "/")
	operator := f.knows(r)
	if operator && r.TLS == nil {
		writeJSON(w, http.StatusForbidden, status.Outcome{Message: leaked})
		return
	}
	if path == "/store" {
		f.store(w, r)
		return
	}
	switch r.Method {
	case http.MethodGet:
	case http.MethodHead, http.MethodOptions:
		w = bodyless{w}
	default:
		f.order(w, r, path)
		return
	}
	if path == "/" && strings.Contains(r.Header.Get("Accept"), "text/html") { // a browser, and no health check
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; frame-ancestors 'none'")
		if !isPrimary(f.opt.Node.View(), nil).ok { // whoever asks may be a health check all the same
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = w.Write(page)
		return
	}
	if path == "/metrics" {
		f.metrics.ServeHTTP(w, r)
		return
	}
	if id, ok := strings.CutPrefix(path, "/transaction/"); ok {
		f.transaction(w, r, id)
		return
	}
	v := f.opt.Node.View()
	switch path {
	case "/liveness":
		f.answer(w, v, f.pulse.alive(v, time.Now()))
	case "/patroni":
		writeOpen(w, http.StatusOK, patroniStatus(v, ""))
	case "/cluster":
		writeJSON(w, http.StatusOK, patroniCluster(v, f.opt.Port))
	case "/history":
		writeJSON(w, http.StatusOK, patroniHistory(v))
	case "/status":
		if operator {
			writeJSON(w, http.StatusOK, Status(v))
			return
		}
		writeOpen(w, http.StatusOK, public(Status(v)))
	default:
		f.health(w, r, v, path)
	}
}

// health answers a health check. An unknown path is 503, as with Patroni: a load balancer with a typing error in its path must
// not send clients anywhere.
func (f *front) health(w http.ResponseWriter, r *http.Request, v *view.View, path string) {
	c, ok := f.checks[path]
	if !ok {
		f.answer(w, v, no("no such health check"))
		return
	}
	f.answer(w, v, c(v, r.URL.Query()))
}

// fate is the answer to /transaction/ID.
type fate struct {
	Transaction string `json:"transaction"` // committed, not committed or unknown
	Reason      string `json:"reason,omitempty"`
}

// transaction says whether a transaction was committed. If nobody knows, or not yet, the answer is 503.
func (f *front) transaction(w http.ResponseWriter, r *http.Request, id string) {
	unknown := func(code int, why string) {
		if code == http.StatusServiceUnavailable {
			w.Header().Set("Retry-After", "1") // in seconds
		}
		writeJSON(w, code, fate{"unknown", why})
	}
	if _, err := cluster.ParseTransactionID(id); err != nil {
		unknown(http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), askingMax)
	defer cancel()
	select {
	case f.asking <- struct{}{}:
		defer time.AfterFunc(askingPause, func() { <-f.asking })
	case <-ctx.Done():
		unknown(http.StatusServiceUnavailable, "too many ask at once: ask again")
		return
	}
	res, err := f.opt.Node.Request(ctx, cluster.Request{Op: cluster.OpTransaction, Transaction: id})
	switch {
	case err != nil:
		unknown(http.StatusServiceUnavailable, "the primary does not answer: ask again")
	case !res.OK:
		unknown(http.StatusServiceUnavailable, res.Msg)
	default:
		writeJSON(w, http.StatusOK, fate{Transaction: res.Msg})
	}
}

func (f *front) answer(w http.ResponseWriter, v *view.View, a verdict) {
	code := http.StatusOK
	if !a.ok {
		code = http.StatusServiceUnavailable
	}
	writeOpen(w, code, patroniStatus(v, a.why))
}

func writeJSON(w http.ResponseWriter, code int, doc any) { writeText(w, code, doc, nil) }

// writeOpen is writeJSON for everybody who reaches the port: what Postgres said may quote data.
func writeOpen(w http.ResponseWriter, code int, doc any) { writeText(w, code, doc, status.Discreet) }

func writeText(w http.ResponseWriter, code int, doc any, change func([]byte) []byte) {
	b, err := json.MarshalIndent(doc, "", " ")
	if err != nil {
		http.Error(w, "encode the answer", http.StatusInternalServerError)
		return
	}
	if change != nil {
		b = change(b)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = w.Write(append(b, '\n')) // it fails when the client has gone
}

// bodyless drops the body.
type bodyless struct{ http.ResponseWriter }

func (b bodyless) Write(p []byte) (int, error) { return len(p), nil }

// pulse notices that the node's clock stands still, by comparing one question with the next. That is enough, because whoever
// restarts dead nodes asks again and again.
type pulse struct {
	mu    sync.Mutex
	now   time.Duration
	since time.Time
}

func (p *pulse) alive(v *view.View, at time.Time) verdict {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.since.IsZero() || v.Now != 0 && v.Now != p.now {
		p.now, p.since = v.Now, at
		return yes
	}
	if at.Sub(p.since) >= stuckAfter {
		return no("the node's loop stands still")
	}
	return yes
}
