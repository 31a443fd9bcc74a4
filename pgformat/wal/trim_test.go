// SPDX-License-Identifier: Apache-2.0

package wal

import "testing"

func TestChooseCut(t *testing.T) {
	var files []SegmentFile
	for _, at := range "12344567" { // a timeline begins in 4
		files = append(files, SegmentFile{Position: string(at), Size: 10})
	}
	for _, c := range []struct {
		cut, checkpoint string
		lacking         int64
		want            string
	}{
		{"", "1", 0, ""}, {"", "1", 1, "7"}, {"", "1", 11, "6"}, {"", "1", 1000, "3"}, {"", "3", 1000, "5"}, {"", "", 1000, ""}, {"", "7", 1000, ""},
		{"6", "1", 20, "6"}, {"6", "1", 21, "5"}, {"6", "1", -100, "6"}, {"9", "1", 0, "9"},
	} {
		if got := ChooseCut(files, c.cut, c.checkpoint, c.lacking); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
