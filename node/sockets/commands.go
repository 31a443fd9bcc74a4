// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// pgquorum's commands talk HTTP to a Unix socket in their own container. In a gateway's container that stands in for a
// single server, they should work as on a node. So the gateway forwards them to a node whose socket directory it has
// mounted.

const (
	probeTimeout    = time.Second // after which a node counts as frozen
	maxRequestBytes = 16 << 20    // the node applies the real limits
)

// Commands returns the handler of a gateway's local socket. Own answers what concerns the gateway itself, and a node
// answers the rest.
func (n Nodes) Commands(own http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
		if err != nil {
			fail(w, http.StatusBadRequest, "read the request: "+err.Error())
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		var request cluster.Request
		if r.URL.Path == status.PathRequest {
			_ = json.Unmarshal(body, &request) // the node reports a malformed one
		}
		switch {
		case r.URL.Path == status.PathHealth, request.Op == cluster.OpLogLevel && request.Target == "":
			own.ServeHTTP(w, r)
		case request.Op == cluster.OpRecover: // it keeps the data of the node that gets it, which we must not choose
			fail(w, http.StatusConflict, "this container is a gateway: run the command on the node whose data is to be kept")
		default:
			n.forward(w, r, body)
		}
	})
}

func (n Nodes) forward(w http.ResponseWriter, r *http.Request, body []byte) {
	node := n.choose(r.Context())
	if node == "" {
		fail(w, http.StatusServiceUnavailable, "no node answers: "+n.whyNoneAnswers(r.Context()))
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the node knows how long a command may take
	res, err := n.ask(r.Context(), node, r.Method, r.URL.RequestURI(), body)
	if err != nil { // never sent twice: the node may have begun it
		fail(w, http.StatusBadGateway, string(node)+" stopped before it answered, and a command may still complete: see pgquorum status")
		return
	}
	defer res.Body.Close()
	w.WriteHeader(res.StatusCode)
	_, _ = io.Copy(w, res.Body) // the command notices a truncated answer
}

func (n Nodes) whyNoneAnswers(ctx context.Context) string {
	start := n.StartAdvice(ctx)
	if start == "" {
		return sharingAdvice
	}
	return start + ". If that changes nothing, read `" + logCommand(n.names()) + "`"
}

// choose returns the primary, or else the first node that answers promptly. On a busy machine none may, so it falls
// back on the first that runs. It returns "" if none does.
func (n Nodes) choose(ctx context.Context) cluster.NodeName {
	if primary := n.Primary(); primary != "" && n.listens(ctx, primary) { // its link shows that it is not frozen
		return primary
	}
	var slow cluster.NodeName
	for _, node := range n.names() {
		switch {
		case n.answers(ctx, node):
			return node
		case slow == "" && n.listens(ctx, node):
			slow = node
		}
	}
	return slow
}

func (n Nodes) listens(ctx context.Context, node cluster.NodeName) bool {
	c, err := dialUnix(ctx, n.path(node, CommandSocket))
	return err == nil && c.Close() == nil
}

func (n Nodes) answers(ctx context.Context, node cluster.NodeName) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	res, err := n.ask(ctx, node, http.MethodGet, status.PathHealth, nil)
	return err == nil && res.Body.Close() == nil
}

func (n Nodes) ask(ctx context.Context, node cluster.NodeName, method, uri string, body []byte) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://node"+uri, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return dialUnix(ctx, n.path(node, CommandSocket))
	}
	return (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(r)
}

// get decodes a node's answer to a request that changes nothing.
func (n Nodes) get(ctx context.Context, node cluster.NodeName, path string, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	res, err := n.ask(ctx, node, http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", node, res.Status)
	}
	return json.NewDecoder(res.Body).Decode(answer)
}

func fail(w http.ResponseWriter, code int, message string) {
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(status.Outcome{Message: message}) // fails only if the client has gone
}
