// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strconv"
	"strings"
)

// A client that loses its connection during COMMIT does not know the outcome. pg_xact_status alone cannot tell it after
// a failover, because the new primary reuses the XIDs of transactions whose WAL it never got. So the client first has
// its transaction write a random message into the WAL. If the primary finds that message at its place, the XID still
// means this transaction. If other WAL is there, the transaction was lost (PROTOCOL 17.2).

// MessagePrefix is the prefix of the logical decoding messages that identify transactions in the WAL.
const MessagePrefix = "pgquorum"

// TransactionSQL is what an application runs in a transaction to get its id (PROTOCOL 17.1).
const TransactionSQL = "SELECT pg_logical_emit_message(true, '" + MessagePrefix + "', t) || '-' || t FROM concat(pg_current_xact_id(), '-', gen_random_uuid()) t"

// uuidLength is the length of a UUID as a string. A UUID cannot be guessed, so only a client that knows the transaction
// can ask about it.
const uuidLength = 36

// TransactionID names a transaction by a message that it wrote into the WAL (PROTOCOL 17.1), as in
// 0/1517210-725-ab5d9044-1bdf-4202-896f-75e68e777938.
type TransactionID struct {
	End  LSN    // where the message ends
	XID  uint64 // Postgres reuses it if the WAL that mentions it is lost
	Text string // of the message: XID and a UUID
}

// ParseTransactionID reads an id as an application got it from Postgres.
func ParseTransactionID(id string) (TransactionID, error) {
	end, text, _ := strings.Cut(id, "-")
	xid, uuid, _ := strings.Cut(text, "-")
	t := TransactionID{Text: text}
	var err1, err2 error
	t.End, err1 = ParseLSN(end)
	t.XID, err2 = strconv.ParseUint(xid, 10, 64)
	if err1 != nil || err2 != nil || t.XID == 0 || len(uuid) != uuidLength {
		return TransactionID{}, fmt.Errorf("%.100q is not the id of a transaction. Get it within the transaction: %s", id, TransactionSQL)
	}
	return t, nil
}

// XactStatus is the outcome of a transaction: committed, not committed, or unknown.
type XactStatus struct {
	Known     bool
	Committed bool
	Why       string // why it is unknown
}

func (f XactStatus) String() string {
	switch {
	case !f.Known:
		return f.Why
	case f.Committed:
		return "committed"
	}
	return "not committed"
}
