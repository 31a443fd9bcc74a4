// SPDX-License-Identifier: Apache-2.0

package ledger

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
)

// Stream is the sequence of the ledger's rows that a logical decoding consumer has received.
type Stream []Key

var inserted = regexp.MustCompile(`table public\.ledger: INSERT: run\[text\]:'(\w+)' writer\[integer\]:(\d+) seq\[bigint\]:(\d+)`)

// Read takes this ledger's rows out of what the plugin test_decoding prints.
func (l *Ledger) Read(text string) (s Stream) {
	for _, m := range inserted.FindAllStringSubmatch(text, -1) {
		writer, _ := strconv.Atoi(m[2]) // the pattern guarantees digits
		seq, _ := strconv.ParseInt(m[3], 10, 64)
		if m[1] == l.run {
			s = append(s, Key{writer, seq})
		}
	}
	return s
}

// StreamReport is what CheckStream found.
type StreamReport struct {
	Missing  []Key // stored, and never seen
	Phantoms []Key // received, but not stored
	Repeated []Key // seen again
	Returns  int   // how often the stream restarted at an earlier position
}

// Err is nil if the consumer has received exactly the stored rows. The caller decides about redelivered ones.
func (r StreamReport) Err() error {
	var errs []error
	if n := len(r.Missing); n > 0 {
		errs = append(errs, fmt.Errorf("the consumer misses %d rows (first: %+v)", n, r.Missing[0]))
	}
	if n := len(r.Phantoms); n > 0 {
		errs = append(errs, fmt.Errorf("the consumer has seen %d rows that are not there (first: %+v)", n, r.Phantoms[0]))
	}
	return errors.Join(errs...)
}

// CheckStream compares the received rows with the stored ones. Each writer's rows arrive in order, so a row out of
// order marks a restart at an earlier LSN, which is counted once in Returns.
func CheckStream(s Stream, stored []Key) StreamReport {
	var r StreamReport
	there, seen, last := map[Key]bool{}, map[Key]bool{}, map[int]int64{}
	for _, k := range stored {
		there[k] = true
	}
	back := false // the rows since the last return have all been seen before
	for _, k := range s {
		before, known := last[k.Writer]
		if known && k.Seq <= before && !back {
			r.Returns++
			clear(last) // the other writers' rows come again too
			back = true
		}
		last[k.Writer] = k.Seq
		if seen[k] {
			r.Repeated = append(r.Repeated, k)
			continue
		}
		back = false
		seen[k] = true
		if !there[k] {
			r.Phantoms = append(r.Phantoms, k)
		}
	}
	for _, k := range stored {
		if !seen[k] {
			r.Missing = append(r.Missing, k)
		}
	}
	return r
}
