// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	lookInterval = 200 * time.Millisecond // the precision of the time to full redundancy
	lookTimeout  = 2 * time.Second        // for one node
)

// Primary is the node to which all others replicate, one of them at least synchronously.
func (c *Cluster) Primary(ctx context.Context) (string, error) {
	w := newReplicationWatch(c)
	defer w.close(ctx)
	return w.primary(ctx)
}

// WaitRedundant waits until all standbys stream and the system reports that it could fail over. It returns the primary.
// A system of one node only has to accept writes.
func (c *Cluster) WaitRedundant(ctx context.Context) (string, error) {
	w := newReplicationWatch(c)
	defer w.close(ctx)
	tick := time.NewTicker(lookInterval)
	defer tick.Stop()
	var last error
	for {
		primary, err := w.primary(ctx)
		if err == nil {
			_, err = c.Sh(ctx, c.ready.host, c.ready.line)
		}
		if err == nil {
			return primary, nil
		}
		if ctx.Err() == nil { // an error of the deadline itself would hide the last answer
			last = err
		}
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("wait for full redundancy: %w", errors.Join(ctx.Err(), last))
		case <-tick.C:
		}
	}
}

// replicationWatch asks the nodes who streams from them. It keeps its sessions: a `docker exec` for each look would take
// most of a CPU from the system that is being timed.
type replicationWatch struct {
	cluster  *Cluster
	sessions map[string]*pgx.Conn // by node
}

func newReplicationWatch(c *Cluster) replicationWatch {
	return replicationWatch{cluster: c, sessions: map[string]*pgx.Conn{}}
}

func (w replicationWatch) primary(ctx context.Context) (string, error) {
	errs := []error{errors.New("no primary has all other nodes as standbys, and one of them synchronous")}
	for _, node := range w.cluster.nodes() {
		err := w.checkIsPrimary(ctx, node)
		if err == nil {
			return node, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", node, err))
	}
	return "", errors.Join(errs...)
}

func (w replicationWatch) checkIsPrimary(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	session, err := w.session(ctx, node)
	if err != nil {
		return err
	}
	var streaming, synchronous int
	err = session.QueryRow(ctx, `select count(*), count(*) filter (where sync_state in ('sync', 'quorum'))
		from pg_stat_replication where state = 'streaming'`).Scan(&streaming, &synchronous)
	if err != nil {
		return err
	}
	others := len(w.cluster.nodes()) - 1
	if streaming != others || synchronous < min(others, 1) {
		return fmt.Errorf("%d standbys stream, %d of them synchronously", streaming, synchronous)
	}
	return nil
}

func (w replicationWatch) session(ctx context.Context, node string) (*pgx.Conn, error) {
	if kept := w.sessions[node]; kept != nil && !kept.IsClosed() {
		return kept, nil
	}
	opened, err := w.cluster.Connect(ctx, node)
	if err == nil {
		w.sessions[node] = opened
	}
	return opened, err
}

func (w replicationWatch) close(ctx context.Context) {
	for _, session := range w.sessions {
		_ = session.Close(ctx) // its server may be gone
	}
}
