// SPDX-License-Identifier: Apache-2.0

package wal

import "github.com/pgquorum/pgquorum/pgformat/pgmajors"

// A commit or abort record has a timestamp, flags, and then optional parts in a fixed order, as PostgreSQL's
// ParseCommitRecord reads them. Two are of use here: the files that the transaction removes, which show dropped tables,
// and the XID of a prepared transaction that it ends. The others are skipped by their sizes.
//
// A value of type fields is read from the front: number and take consume bytes, and from returns what follows an
// offset.

// A commit or an abort with infoHasXinfo says which of its optional parts it has.
const (
	infoHasXinfo = 0x80

	xinfoDatabase      = 1 << 0
	xinfoSubxacts      = 1 << 1
	xinfoFiles         = 1 << 2
	xinfoInvalidations = 1 << 3
	xinfoPrepared      = 1 << 4
	xinfoStatistics    = 1 << 8
)

// transactionEnd is what a commit or an abort says besides its time.
type transactionEnd struct {
	removedFiles []relationFile
	preparedXID  uint32 // zero: the transaction was not prepared, or the record is too long to tell
}

// transactionEnd is empty for any other record.
func (r Record) transactionEnd() (end transactionEnd) {
	if _, ends := r.TransactionEnd(); !ends || r.info&infoHasXinfo == 0 {
		return end
	}
	data := fields(mainData(r.body)).from(8)
	parts := data.number(4)
	skipList := func(part, itemSize int) {
		if parts&part != 0 {
			data.take(itemSize * data.number(4))
		}
	}
	if parts&xinfoDatabase != 0 {
		data.take(8)
	}
	skipList(xinfoSubxacts, 4)
	if parts&xinfoFiles != 0 {
		for n := data.number(4); n > 0 && len(*data) > 0; n-- {
			end.removedFiles = append(end.removedFiles, data.relationFile())
		}
	}
	if parts&xinfoPrepared == 0 {
		return end
	}
	statisticSize := 12
	if pgmajors.WideStatisticsKeys.In(r.major) {
		statisticSize = 16
	}
	skipList(xinfoStatistics, statisticSize)
	skipList(xinfoInvalidations, 16)
	if len(*data) >= 4 {
		end.preparedXID = uint32(data.number(4))
	}
	return end
}

// PreparedXID returns the transaction of a PREPARE TRANSACTION, and zero for any other record.
func (r Record) PreparedXID() uint32 {
	if r.rmgr != rmgrTransaction || r.info&infoXactOpMask != infoPrepare {
		return 0
	}
	const xid = 8 // after the magic number and the length
	return uint32(fields(mainData(r.body)).from(xid).number(4))
}

// FinishedXID returns the transaction of a COMMIT PREPARED or ROLLBACK PREPARED. It is zero for any other record, and for one
// of many megabytes.
func (r Record) FinishedXID() uint32 { return r.transactionEnd().preparedXID }
