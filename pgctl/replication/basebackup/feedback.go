// SPDX-License-Identifier: Apache-2.0

package basebackup

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
)

// feedbackSize is the size of a hot standby feedback message: type, timestamp, and xmin and catalog_xmin with their
// epochs.
const feedbackSize = 1 + 8 + 4*4

// ReleaseSlotXmin clears the xmin of an absent standby's slot, so that vacuum can remove dead rows. Postgres has no
// function for that, so it sends empty hot standby feedback on the standby's behalf. The slot still retains WAL. end is
// the end of WAL.
func ReleaseSlotXmin(ctx context.Context, s Server, slot string, end cluster.LSN) error {
	conn, err := connect(ctx, s)
	if err != nil {
		return fmt.Errorf("release the xmin of slot %s: %w", slot, err)
	}
	defer func() { _ = conn.Conn().Close() }()
	if _, err := conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll(); err != nil { // without it, a standby on Postgres 14 refuses to stream
		return fmt.Errorf("release the xmin of slot %s: %w", slot, err)
	}
	conn.Frontend().SendQuery(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s PHYSICAL %s", slot, end)})
	if err := conn.Frontend().Flush(); err != nil {
		return fmt.Errorf("release the xmin of slot %s: %w", slot, err)
	}
	for {
		m, err := conn.ReceiveMessage(ctx)
		if e, ok := m.(*pgproto3.ErrorResponse); ok {
			err = pgconn.ErrorResponseToPgError(e)
		}
		switch m.(type) {
		case *pgproto3.CopyBothResponse:
			conn.Frontend().Send(&pgproto3.CopyData{Data: append([]byte{'h'}, make([]byte, feedbackSize-1)...)})
			conn.Frontend().Send(&pgproto3.CopyDone{}) // answered only after the feedback is processed
			err = conn.Frontend().Flush()
		case *pgproto3.ReadyForQuery:
			return nil
		}
		if err != nil {
			return fmt.Errorf("release the xmin of slot %s: %w", slot, err)
		}
	}
}
