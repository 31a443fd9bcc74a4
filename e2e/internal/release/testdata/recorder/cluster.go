// SPDX-License-Identifier: Apache-2.0

// Command record puts this file into package cluster of a release. It writes the lines that Replay reads.

package cluster

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"strconv"
	"sync"
)

var recorder = struct {
	sync.Mutex
	seen map[[32]byte]bool
	last []byte
	out  *os.File
}{seen: map[[32]byte]bool{}}

// Record writes what an entry does to a snapshot, unless another node has applied it there already.
func Record(before []byte, index uint64, data []byte, apply func() (kind string, after []byte)) {
	r := &recorder
	r.Lock()
	defer r.Unlock()
	key := sha256.Sum256(fmt.Appendf(nil, "%s %d %s", before, index, data))
	if r.seen[key] {
		return
	}
	r.seen[key] = true
	kind, after := apply()
	var level int // tests make up later versions, whose rules are not the release's
	if _, err := fmt.Sscanf(string(after), `{"format":%d`, &level); err != nil || level > recordOrPanic(strconv.Atoi(os.Getenv("RECORD_LEVEL"))) {
		return
	}
	if r.out == nil {
		r.out = recordOrPanic(os.OpenFile(os.Getenv("RECORD_TO"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644))
	}
	line := func(kind string, index uint64, state, data []byte) {
		sum := sha256.Sum256(state)
		recordOrPanic(fmt.Fprintf(r.out, "%s %d %x %s\n", kind, index, sum[:3], bytes.ReplaceAll(data, []byte("\n"), []byte("\t"))))
	}
	if !bytes.Equal(before, r.last) {
		line("snapshot", 0, before, before)
	}
	line(kind, index, after, data)
	r.last = after
}

func recordOrPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func Apply(s *State, index uint64, c Command) (*State, []Event) {
	before, data := s.Encode(), c.Encode()
	Record(before, index, data, func() (string, []byte) {
		read, err := DecodeState(before)
		if err != nil || bytes.Contains(data, []byte(`"store":`)) { // no node could have this state, or would pass this command here
			return "", nil
		}
		after, _ := unrecordedApply(read, index, recordOrPanic(DecodeCommand(data)))
		return "command", after.Encode()
	})
	return unrecordedApply(s, index, c)
}

func ApplyConf(s *State, index uint64, c MemberChange) (*State, []Event, bool) {
	before, data := s.Encode(), c.Encode()
	Record(before, index, data, func() (string, []byte) {
		read, err := DecodeState(before)
		if err != nil {
			return "", nil
		}
		after, _, ok := unrecordedApplyConf(read, index, recordOrPanic(DecodeMemberChange(data)))
		if !ok {
			return "refused", after.Encode()
		}
		return "members", after.Encode()
	})
	return unrecordedApplyConf(s, index, c)
}
