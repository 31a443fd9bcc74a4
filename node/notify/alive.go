// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/poll"
)

const (
	aliveInterval = time.Minute
	aliveRetry    = 10 * time.Second // after a call that failed or was not due
)

// Heartbeat calls a URL while the cluster has no serious problem (PGQUORUM_NOTIFY_ALIVE). Its receiver raises the alarm
// when the calls stop, which they also do if no node is left to send a message.
type Heartbeat struct {
	Webhook *Webhook
	View    func() *view.View
	Log     *slog.Logger

	failing bool
}

// Run calls until ctx is cancelled.
func (h *Heartbeat) Run(ctx context.Context) {
	for {
		if !poll.Sleep(ctx, h.step(ctx)) {
			return
		}
	}
}

// step calls if that is due, and returns the time until the next step.
func (h *Heartbeat) step(ctx context.Context) time.Duration {
	if !vouches(h.View()) {
		return aliveRetry
	}
	err := h.call(ctx)
	if err != nil && !h.failing && ctx.Err() == nil {
		h.Log.Warn("heartbeat not delivered", "host", h.Webhook.url.Host, "err", err)
	}
	h.failing = err != nil
	if h.failing {
		return aliveRetry
	}
	return aliveInterval
}

// vouches reports whether this node speaks for the cluster, and all is well.
func vouches(v *view.View) bool {
	// That is the raft leader. A standby cluster has no raft, so there it is the first node that streams or serves
	// reads.
	speaks := (v.Leader != 0 && v.Leader == v.Self) || v.StandbyLeader() == v.Name
	return speaks && !slices.ContainsFunc(api.Status(v).Problems, cluster.Problem.Serious)
}

func (h *Heartbeat) call(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, h.Webhook.timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.Webhook.url.String(), nil)
	if err != nil {
		return errors.New("the URL is not valid")
	}
	return h.Webhook.do(req, "PGQUORUM_NOTIFY_ALIVE")
}
