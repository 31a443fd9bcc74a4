// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/server/health"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A server can run well and still be unfit to be the primary, because no standby could follow it, or be heading for
// trouble such as transaction ID wraparound. This file finds such conditions for the status, and changes nothing.

// blockerSQL lists the slots if max_replication_slots is reached, and one error in the configuration files.
// pg_file_settings also reports an error if a setting needs a restart, or names an object of another database; those
// are filtered out.
const blockerSQL = `SELECT slot_name FROM pg_replication_slots WHERE (SELECT count(*) FROM pg_replication_slots) >= current_setting('max_replication_slots')::int;
WITH s AS (SELECT * FROM pg_file_settings) SELECT sourcefile, sourceline, error FROM s WHERE error IS NOT NULL AND (NOT EXISTS (SELECT FROM s WHERE applied)
	OR lower(name) IN (SELECT lower(name) FROM pg_settings WHERE vartype <> 'string' AND NOT pending_restart)) LIMIT 1`

// ReplicationBlocker explains why a member could not follow this server if it were the primary (PROTOCOL 12.2.d), or
// returns "".
func (p *Postgres) ReplicationBlocker(ctx context.Context, members []cluster.SlotTarget) (string, error) {
	out, err := p.queryPeriodic(ctx, forMonitoring, splitScript(blockerSQL)...)
	if err != nil {
		return "", fmt.Errorf("check slots and settings: %w", err)
	}
	if configErrors := out[1]; len(configErrors) > 0 {
		r := configErrors[0]
		return fmt.Sprintf("there is an error in line %s of %s: %s. Correct it: until then, this node starts with the last good settings",
			r[1], r[0], r[2]), nil
	}
	// out[0] is empty while a slot is free. The slot that retains WAL for the archive is no member's.
	for _, m := range members {
		if all := out[0]; len(all) > 0 && !m.Archive && !slices.ContainsFunc(all, func(r row) bool { return r[0] == m.Slot() }) {
			return fmt.Sprintf("all %d replication slots are in use, and none is left for a node that has to follow this one: drop a slot of yours here "+
				"(docs/guides/troubleshooting.md#no-replication-slot-is-left), or raise max_replication_slots", len(all)), nil
		}
	}
	return "", nil
}

// BlockingSetting names the user's setting that keeps the other nodes from connecting, or returns "".
func (p *Postgres) BlockingSetting() string {
	// peers are the addresses of the connected members, and reached those of this node that they have dialled.
	var peers, reached []netip.Addr
	if p.opt.Reached != nil {
		reached = p.opt.Reached()
	}
	if p.opt.Linked != nil {
		peers = p.opt.Linked()
	}
	user, started := p.config.UserSettings(), p.config.UserSettingsAtStart()
	return cmp.Or(conf.BlockingSetting(user, started, p.opt.ReplTLS, peers), conf.UnheardAddress(user, started, reached))
}

// Problems runs the checks of package health. The list is valid even with an error.
func (p *Postgres) Problems(ctx context.Context, primary bool) (cluster.Problems, error) {
	return p.checker.Run(ctx, checkedServer{p}, primary, health.All()...)
}

// IDAges has the ages of the oldest transaction ID and multixact ID.
type IDAges struct{ checker *health.Checker }

// IDAgesOf returns those of a server.
func IDAgesOf(p *Postgres) *IDAges { return &IDAges{&p.checker} }

// Last returns what Problems last found on a primary. A nil IDAges knows nothing.
func (a *IDAges) Last() (transaction, multixact uint64, known bool) {
	if a == nil {
		return 0, 0, false
	}
	f := a.checker.Figures()
	if f == nil {
		return 0, 0, false
	}
	return f.TransactionIDAge, f.MultixactIDAge, true
}

type checkedServer struct{ p *Postgres }

func (s checkedServer) Query(ctx context.Context, sql string) ([][]string, error) {
	out, err := s.p.queryPeriodic(ctx, forMonitoring, sql)
	return lastResult(out), err
}

func (s checkedServer) UserSetting(name string) string { return s.p.config.UserSettings()[name] }

func (s checkedServer) CheckWritable(file string) error {
	return unix.Access(s.p.dataFile(file), unix.W_OK)
}

func (s checkedServer) FreeBytes() uint64 {
	if space, err := s.p.Space(); err == nil && space.Known {
		return space.Free
	}
	return math.MaxUint64
}
