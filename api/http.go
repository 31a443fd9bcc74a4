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
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The routes of the HTTP port, which every node has. Load balancers and tools written for Patroni use it, so the health
// checks and several documents are Patroni's. Requests without the API token get documents without secrets. Any method
// other than GET, HEAD and OPTIONS is a command, except on /store.

// Node is the node behind the API.
type Node interface {
	// View returns the current state. It is cheap.
	View() *view.View
	// Request assigns an ID to an operator's request, executes it, and waits for the result. After an error its
	// outcome is unknown. A refusal is a Response.
	Request(ctx context.Context, r cluster.Request) (cluster.Response, error)
}

// Options configure the handlers.
type Options struct {
	Node     Node
	Log      *slog.Logger
	Port     int                                                                       // of the HTTP API on every node; 0: omit the other nodes' URLs
	CA       func() []byte                                                             // the PEM certificate that verifies Postgres; empty: not known yet
	Client   func(ctx context.Context, node string, pid uint32) (status.Client, error) // node "" is the primary
	Facts    func(ctx context.Context, node string) (status.Facts, error)              // node "" is this node
	Config   func(ctx context.Context, node string) (cluster.NodeConfig, error)        // likewise; it has secrets
	Counters *Counters                                                                 // nil: export only the metrics computed from the View
	Trends   *Trends                                                                   // nil: the status page has no plots
	Store    *store.Service
	Token    string // authorizes commands over TLS; empty: none are allowed

	VerbatimToken string // another spelling of Token, such as with quotes; empty: none

	Tokens func() (token, verbatim string) // if set, it replaces these two, and is asked at every request

	FirstTask func(context.Context) bool // in Swarm: no node is healthy yet, so none has a DNS name; nil: never
}

// check is one health check on a view.
type check func(*view.View, url.Values) checkResult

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

// page renders /verdict and /status in a browser. It is self-contained.
//
//go:embed page.html
var page []byte

// httpHandler serves the HTTP port.
type httpHandler struct {
	opt          Options
	checks       map[string]check
	liveness     livenessTracker
	metrics      http.Handler
	lookupSlot   chan struct{} // semaphore: one transaction lookup at a time
	commandSlots chan struct{} // semaphore for commands
	restartSlots chan struct{} // a separate one for restarts, whose long wait must not block their cancellation
}

// NewHTTP returns the handler of the HTTP port: the status page, Patroni's endpoints, metrics, commands and the
// key-value store.
func NewHTTP(o Options) http.Handler {
	o.Log = orDiscard(o.Log)
	gather := prometheus.Gatherers{NewRegistry(o.Node, o.Counters), prometheus.DefaultGatherer}
	return &httpHandler{
		opt: o, checks: checks(), lookupSlot: make(chan struct{}, 1),
		commandSlots: make(chan struct{}, maxConcurrentCommands), restartSlots: make(chan struct{}, maxConcurrentCommands),
		metrics: promhttp.HandlerFor(gather, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 4, Timeout: 5 * time.Second}),
	}
}

func orDiscard(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l
}

// ServeHTTP answers HEAD and OPTIONS like GET without a body, because load balancers send them.
func (f *httpHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := "/" + strings.Trim(r.URL.Path, "/")
	operator := f.hasToken(r)
	if operator && r.TLS == nil { // even for a public document, so that the user learns of the leak
		writeJSON(w, http.StatusForbidden, status.Outcome{Message: tokenLeakedMessage})
		return
	}
	if path == "/store" {
		f.serveStore(w, r)
		return
	}
	switch r.Method {
	case http.MethodGet:
	case http.MethodHead, http.MethodOptions:
		w = bodylessWriter{w}
	default:
		f.serveCommand(w, r, path)
		return
	}
	if path == "/" && strings.Contains(r.Header.Get("Accept"), "text/html") { // a browser
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; frame-ancestors 'none'")
		if !isPrimary(f.opt.Node.View(), nil).ok { // it may still be a health check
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
		f.serveTransaction(w, r, id)
		return
	}
	v := f.opt.Node.View()
	switch path {
	case "/liveness":
		f.writeCheck(w, v, f.liveness.check(v, time.Now()))
	case "/patroni":
		writeJSON(w, http.StatusOK, patroniStatus(v, ""))
	case "/cluster":
		writeJSON(w, http.StatusOK, patroniCluster(v, f.opt.Port))
	case "/history":
		writeJSON(w, http.StatusOK, patroniHistory(v))
	case "/verdict":
		writeJSON(w, http.StatusOK, verdict.Of(Public(v)))
	case "/trends":
		writeJSON(w, http.StatusOK, f.opt.Trends.document())
	case "/config":
		f.serveConfig(w, operator)
	case "/config/show", "/config/diff", "/config/history", "/hba/list":
		f.serveConfigDetails(w, r, path)
	case "/status":
		if operator {
			writeJSON(w, http.StatusOK, Status(v))
			return
		}
		writeJSON(w, http.StatusOK, Public(v))
	default:
		f.serveHealthCheck(w, r, v, path)
	}
}

// serveHealthCheck serves a health check. An unknown path gets 503, as in Patroni: a load balancer with a mistyped path
// must not route any client.
func (f *httpHandler) serveHealthCheck(w http.ResponseWriter, r *http.Request, v *view.View, path string) {
	c, ok := f.checks[path]
	if !ok {
		f.writeCheck(w, v, checkFailed("no such health check"))
		return
	}
	f.writeCheck(w, v, c(v, r.URL.Query()))
}

func (f *httpHandler) writeCheck(w http.ResponseWriter, v *view.View, a checkResult) {
	code := http.StatusOK
	if !a.ok {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, patroniStatus(v, a.why))
}

func writeJSON(w http.ResponseWriter, code int, doc any) {
	b, err := json.MarshalIndent(doc, "", " ")
	if err != nil {
		http.Error(w, "encode the answer", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_, _ = w.Write(append(b, '\n')) // fails only if the client is gone
}

// bodylessWriter discards the body.
type bodylessWriter struct{ http.ResponseWriter }

func (b bodylessWriter) Write(p []byte) (int, error) { return len(p), nil }
