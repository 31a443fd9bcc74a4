// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/http"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A client that has lost its connection during COMMIT can ask any node for the outcome, even after a failover. Its id
// names a random message that the transaction wrote into the WAL, and the primary looks for that. The id cannot be
// guessed, so the request needs no token.

// Limits on transaction lookups. Each makes the primary read its WAL, and they need no authentication.
const (
	lookupTimeout = 5 * time.Second
	lookupPause   = 10 * time.Millisecond // after each
)

// transactionStatus is the response of /transaction/ID.
type transactionStatus struct {
	Transaction string `json:"transaction"` // committed, not committed or unknown
	Reason      string `json:"reason,omitempty"`
}

// serveTransaction reports whether a transaction committed. If that is unknown, the status is 503.
func (f *httpHandler) serveTransaction(w http.ResponseWriter, r *http.Request, id string) {
	unknown := func(code int, why string) {
		if code == http.StatusServiceUnavailable {
			w.Header().Set("Retry-After", "1") // in seconds
		}
		writeJSON(w, code, transactionStatus{"unknown", why})
	}
	if _, err := cluster.ParseTransactionID(id); err != nil {
		unknown(http.StatusBadRequest, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), lookupTimeout)
	defer cancel()
	// lookupSlot admits one lookup at a time, and is freed only after the pause.
	select {
	case f.lookupSlot <- struct{}{}:
		defer time.AfterFunc(lookupPause, func() { <-f.lookupSlot })
	case <-ctx.Done():
		unknown(http.StatusServiceUnavailable, "too many concurrent requests: try again")
		return
	}
	res, err := f.opt.Node.Request(ctx, cluster.Request{Op: cluster.OpTransaction, Transaction: id})
	switch {
	case err != nil:
		unknown(http.StatusServiceUnavailable, "the primary does not answer: try again")
	case !res.OK:
		unknown(http.StatusServiceUnavailable, res.Msg)
	default:
		writeJSON(w, http.StatusOK, transactionStatus{Transaction: res.Msg})
	}
}
