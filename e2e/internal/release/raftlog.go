// SPDX-License-Identifier: Apache-2.0

package release

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
)

// Replay applies a recorded log as a node does, and returns how many entries it had. It fails at the first state that is not, byte for
// byte, the one that the release made. The log has these lines:
//
//	snapshot 0 HASH STATE[\tSTORE]  what the next entries are applied to
//	command INDEX HASH JSON
//	members INDEX HASH JSON         a change of the members that was accepted
//	refused INDEX HASH JSON         one that was not
//
// HASH is the beginning of the SHA-256 of the snapshot after the line.
func Replay(log []byte) (entries int, err error) {
	var f *fsm.FSM
	var before []byte
	number := 0
	for line := range bytes.Lines(log) {
		number++
		fields := bytes.SplitN(bytes.TrimSuffix(line, []byte("\n")), []byte(" "), 4)
		if len(fields) != 4 {
			return entries, fmt.Errorf("line %d has %d fields, not 4", number, len(fields))
		}
		kind, want, data := string(fields[0]), string(fields[2]), fields[3]
		if kind == "snapshot" {
			f = &fsm.FSM{Program: cluster.Program{Level: cluster.Level}, Changed: func(fsm.Change) error { return nil }, Log: slog.New(slog.DiscardHandler)}
		} else {
			entries++
		}
		index, err := strconv.ParseUint(string(fields[1]), 10, 64)
		if err == nil {
			err = apply(f, kind, index, data)
		}
		if err != nil {
			return entries, fmt.Errorf("line %d: %w\n%s", number, err, line)
		}
		after := f.Snapshot()
		if sum := sha256.Sum256(after); hex.EncodeToString(sum[:len(want)/2]) != want {
			return entries, fmt.Errorf("line %d gives another state than in the release\n%sbefore: %s\nafter:  %s", number, line, before, after)
		}
		before = after
	}
	return entries, nil
}

func apply(f *fsm.FSM, kind string, index uint64, data []byte) error {
	switch kind {
	case "snapshot":
		return f.Restore(index, bytes.Replace(data, []byte("\t"), []byte("\n"), 1))
	case "command":
		return f.Apply(index, 0, data)
	}
	change, err := cluster.DecodeMemberChange(data)
	if err != nil {
		return err
	}
	accepted, err := f.ApplyConf(index, 0, raft.ConfChange{ID: uint64(change.Member.Inc), Context: data})
	if err == nil && accepted != (kind == "members") {
		err = fmt.Errorf("accepted is %t, and was %t in the release", accepted, !accepted)
	}
	return err
}
