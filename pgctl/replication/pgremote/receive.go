// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
)

// Sink stores received WAL.
type Sink interface {
	Write(at cluster.LSN, data []byte) error
	Flush() (durable cluster.LSN, err error)
}

const (
	flushInterval = time.Second
	// receiveTimeout is long for a server that is asked for a reply at each flush.
	receiveTimeout = 30 * time.Second
)

// Receive streams one timeline through a slot, as a WAL receiver does. It returns nil at the end of that timeline, or at
// the server's shutdown. heard is called for each message of the stream.
func (u URL) Receive(ctx context.Context, h Host, slot string, from cluster.Position, to Sink, heard func()) error {
	login, cancel := context.WithTimeout(ctx, receiveTimeout)
	defer cancel()
	s, err := u.connectWith(login, h, slot, "", "") // the source knows us by that name (PROTOCOL 23.16)
	if err != nil {
		return err
	}
	defer s.Close()
	s.conn.Frontend().Send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s %s TIMELINE %d", slot, from.LSN, from.Timeline)})
	r := receiver{conn: s.conn, sink: to, heard: heard, last: time.Now()}
	for err = s.conn.Frontend().Flush(); err == nil; {
		if err = cmp.Or(r.read(ctx), ctx.Err()); err == nil {
			err = r.confirm()
		}
	}
	_, flushed := to.Flush()
	if errors.Is(err, errStreamEnded) {
		return flushed
	}
	return err
}

var errStreamEnded = errors.New("the stream has ended")

type receiver struct {
	conn  *pgconn.PgConn
	sink  Sink
	heard func()
	last  time.Time // of a message
}

// The sizes of the header of XLogData, and of a keepalive, whose last byte asks for a reply.
const dataHeader, keepalive = 25, 18

// read takes messages until a flush is due.
func (r *receiver) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushInterval)
	defer cancel()
	for {
		m, err := r.conn.ReceiveMessage(ctx)
		if pgconn.Timeout(err) && time.Since(r.last) < receiveTimeout {
			return nil
		}
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			err = errStreamEnded
		case *pgproto3.CopyData:
			r.last = time.Now()
			r.heard()
			if d := m.Data; len(d) > dataHeader && d[0] == 'w' {
				err = r.sink.Write(cluster.LSN(binary.BigEndian.Uint64(d[1:])), d[dataHeader:])
			} else if len(d) == keepalive && d[0] == 'k' && d[keepalive-1] != 0 {
				return nil
			}
		}
		if err != nil {
			return err
		}
	}
}

// confirm sends a standby status update, without a replay position or a clock.
func (r *receiver) confirm() error {
	end, err := r.sink.Flush()
	if err != nil {
		return err
	}
	update := []byte{'r'}
	for _, field := range []cluster.LSN{end, end, 0, 0} {
		update = binary.BigEndian.AppendUint64(update, uint64(field))
	}
	r.conn.Frontend().Send(&pgproto3.CopyData{Data: append(update, 1)})
	return r.conn.Frontend().Flush()
}
