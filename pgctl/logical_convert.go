// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/replication/slots"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A single server keeps its logical slots through every crash, so consumers rarely ask for a failover slot. The primary
// therefore converts the others itself (PROTOCOL 12.7.a). Postgres alters only a slot that nobody reads, so a consumer
// that streams has to connect once more.

const (
	// conversionLimit is how long a conversion waits for its slot. A session that reads by SQL is not terminated.
	conversionLimit = 2 * time.Second
	// conversionRetry is the pause after a failure, since each attempt may cost the consumer its connection.
	conversionRetry = 15 * time.Second
)

// slotConverter turns logical slots into failover slots.
type slotConverter struct {
	mu       sync.Mutex
	failedAt map[string]time.Time // by slot, for conversionRetry
}

// convert converts the slots that are due, and marks them in have. A failure is only logged: the status names each slot
// that would be lost.
func (c *slotConverter) convert(ctx context.Context, p *Postgres, have []slots.Logical) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.failedAt, func(_ string, at time.Time) bool { return time.Since(at) >= conversionRetry })
	for i, s := range have {
		if _, hasFailed := c.failedAt[s.Name]; hasFailed || !s.Convertible(p.major()) {
			continue
		}
		if err := convertSlot(ctx, p, s.Name); err != nil {
			p.opt.Log.Warn("a logical slot could not be made a failover slot yet", "slot", s.Name, "err", err)
			if c.failedAt == nil {
				c.failedAt = map[string]time.Time{}
			}
			c.failedAt[s.Name] = time.Now()
			return // the round has other work too
		}
		p.opt.Log.Info("a logical slot was made a failover slot: its consumer may have to reconnect", "slot", s.Name)
		have[i].Failover = true
	}
}

func convertSlot(ctx context.Context, p *Postgres, name string) error {
	s, err := p.connectForReplication(ctx, "slots")
	if err != nil {
		return err
	}
	defer s.close()
	ctx, cancel := context.WithTimeout(ctx, conversionLimit+p.doubt())
	defer cancel()
	// This does not wait for the WAL sender's exit. The command below does, and so gets the slot before the consumer is back.
	_, err = s.query(ctx, `SELECT pg_terminate_backend(pid) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
		WHERE slot_name = `+conf.QuoteLiteral(name)+` AND state IN ('catchup', 'streaming')`)
	if err != nil {
		return err
	}
	_, err = s.query(ctx, "ALTER_REPLICATION_SLOT "+conf.QuoteIdent(name)+" (FAILOVER true)")
	return err
}
