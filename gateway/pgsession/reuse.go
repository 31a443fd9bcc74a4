// SPDX-License-Identifier: Apache-2.0

package pgsession

// What an idle session may keep for its next statement.
const (
	maxSpareBytes = 2 << 10 // in each buffer
	maxSpareItems = 4       // effects, or statements
)

// spares is memory that one statement after another uses, so that a client that waits for each response causes no
// allocation. Further batches of a pipeline have their own.
type spares struct {
	batch   batch     // in use only as the oldest of Session.batches
	batches [1]*batch // backs Session.batches
	request []byte    // backs the result of Session.Forward
	begin   []byte    // backs Session.begin
	unnamed []byte    // backs the message of Session.unnamed
}

// firstBatch returns a list of one empty batch. No other may be outstanding.
func (sp *spares) firstBatch() []*batch {
	sp.batch.reset()
	sp.batches[0] = &sp.batch
	return sp.batches[:]
}

// reset empties a batch, and keeps its memory if that is little.
func (bt *batch) reset() {
	clear(bt.effects) // they refer to SQL text
	clear(bt.statements)
	*bt = batch{
		effects: emptied(bt.effects, maxSpareItems), statements: emptied(bt.statements, maxSpareItems),
		retryBytes: emptied(bt.retryBytes, maxSpareBytes), parses: emptied(bt.parses, maxSpareBytes),
	}
}

// emptied returns list with no elements, or nil if its capacity is above limit.
func emptied[E effect | preparedStatement | byte](list []E, limit int) []E {
	if cap(list) > limit {
		return nil
	}
	return list[:0]
}

// copyTo returns a copy of b, in spare if it is short. That overwrites the previous copy. The copy of nothing is nil.
func copyTo(spare *[]byte, b []byte) []byte {
	if len(b) == 0 || len(b) > maxSpareBytes {
		return append([]byte(nil), b...)
	}
	*spare = append((*spare)[:0], b...)
	return *spare
}

// holdParse returns a copy of the unnamed statement's Parse message, which is valid until the batch is reset.
func (bt *batch) holdParse(b []byte) []byte {
	from := len(bt.parses)
	if from+len(b) > maxSpareBytes {
		return append([]byte(nil), b...)
	}
	bt.parses = append(bt.parses, b...)
	return bt.parses[from:]
}
