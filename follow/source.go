// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"strings"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

// A standby cluster is a read-only copy of a source, which PGQUORUM_FOLLOW names: running servers (servers.go), or the
// backups of a pgquorum cluster (archive.go). This interface hides the difference. A bucket counts as one server.
//
// A fork is the LSN from which an older copy has WAL that the source lacks. The spool holds WAL back for a delay.

// source is what a standby cluster follows. Only one goroutine uses it at a time.
type source interface {
	String() string
	// ask asks each of its servers. fresh forbids an earlier answer.
	ask(ctx context.Context, fresh bool) []answer
	// check returns why this node could not run a copy of server i.
	check(ctx context.Context, i int) error
	// clone copies server i into the data directory, beside any older copy. What that has after a fork is saved.
	clone(ctx context.Context, i int, system cluster.SystemID, fork cluster.LSN, progress func(done, total int64)) error
	// supply arranges that the WAL from a position on reaches Postgres, or else fills the spool, if there is one.
	supply(ctx context.Context, i int, from cluster.LSN, into *spool) (supply, error)
	// config returns what server i has besides its WAL.
	config(ctx context.Context, i int, fresh bool) (sourceConfig, error)
	close()
}

// supply is how WAL reaches this node.
type supply struct {
	pgctl.Following
	oldest  pgremote.Slot // the slot that holds the most WAL on the source; zero: none
	flows   bool          // WAL arrives without Postgres' WAL receiver
	failure error         // why it does not
}

// CheckAddress returns why PGQUORUM_FOLLOW cannot be used.
func CheckAddress(address string, c bucket.Credentials) error {
	_, err := openSource(Options{Address: address, Credentials: c}, "")
	return err
}

// openSource contacts nobody. line is the backups that the node has followed so far, if any.
func openSource(opt Options, line string) (source, error) {
	if pgremote.IsURL(opt.Address) {
		u, err := pgremote.Parse(opt.Address)
		return newServers(opt, u), err
	}
	address := opt.Address
	if id, rest, named := strings.Cut(address, "@"); named && !strings.Contains(id, ":") && strings.Contains(rest, "://") {
		line, address = id, rest
	}
	if scheme, _, _ := strings.Cut(address, "://"); scheme != "s3" && scheme != "file" {
		return nil, errors.New("must begin with postgresql://, s3:// or file://")
	}
	b, err := bucket.Open(address, opt.Credentials)
	return &archive{opt: opt, bucket: b, line: line}, err
}

// unset stands for a source whose variable was removed before the promotion.
type unset struct{ source }

func (unset) String() string { return "nothing" }
func (unset) close()         {}

func (unset) ask(context.Context, bool) []answer {
	return []answer{{err: errors.New("PGQUORUM_FOLLOW is no longer set: set it again, or run pgquorum promote")}}
}
