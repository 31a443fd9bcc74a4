// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// logMessage writes a logical message.
func (l *logBuilder) logMessage(text string) cluster.LSN {
	return l.put(rmgrMessage, 0, []byte("head of the message\x00"+text))
}

// TestMessage finds each message at its end and nowhere else, among records of every length, also where they cross
// pages and segments.
func TestMessage(t *testing.T) {
	l := newLog(t)
	ends := map[cluster.LSN]string{}
	var all []cluster.LSN
	for i := 0; len(l.buf) < 5<<19; i++ {
		text := fmt.Sprint("message ", i)
		end := l.logMessage(text)
		ends[end] = text
		all = append(all, end, l.record(recordHeader+i*i%70001, 0x10))
	}
	l.write(t)
	for i, end := range all {
		if i%7 > 1 {
			continue
		}
		text, is := ends[end]
		want := FoundOther
		if is {
			want = FoundMessage
		}
		if got, err := findMessage(l.params(0), end, "\x00"+text); got != want || err != nil {
			t.Fatalf("record %d at %s: %d, want %d (%v)", i, end, got, want, err)
		}
		if got, err := findMessage(l.params(0), end, "\x00another"); got != FoundOther || err != nil {
			t.Fatalf("other content at %s: %d (%v)", end, got, err)
		}
		if got, err := findMessage(l.params(0), end-8, "\x00"+text); got != FoundOther || err != nil {
			t.Fatalf("8 bytes before %s: %d (%v)", end, got, err)
		}
	}
	for _, end := range []cluster.LSN{0, 8, l.base - 8, l.at() + 8, l.base + 64<<20} {
		if got, err := findMessage(l.params(0), end, "\x00message 1"); got != FoundNothing || err != nil {
			t.Errorf("at %s, where no WAL is: %d (%v)", end, got, err)
		}
	}
}

// TestMessageAfterSwitch: where a lost primary wrote the message, the next one has left its file empty.
func TestMessageAfterSwitch(t *testing.T) {
	l := newLog(t)
	l.logMessage("kept")
	at := l.record(recordHeader, infoSwitch)
	l.write(t)
	if got, err := findMessage(l.params(0), at+5*pageSize, "\x00lost"); got != FoundOther || err != nil {
		t.Error(got, err)
	}
}

// TestMessageOfLostTimeline: what a lost primary wrote after the next one was elected is in no history, although its
// file may stay longer than that of the next timeline, for example because it could not be archived.
func TestMessageOfLostTimeline(t *testing.T) {
	l := newLog(t)
	kept := l.logMessage("kept")
	lost := l.logMessage("lost")
	l.write(t)
	p := l.params(0)
	p.Timeline, p.History = 3, cluster.History{{Timeline: 1, Switch: kept}}
	for end, want := range map[cluster.LSN]Found{kept: FoundMessage, lost: FoundNothing} {
		if got, err := findMessage(p, end, "\x00"+map[bool]string{true: "kept", false: "lost"}[end == kept]); got != want || err != nil {
			t.Errorf("without the new timeline's file, at %s: %d, want %d (%v)", end, got, want, err)
		}
	}
	l.buf, l.tli, l.prev = l.buf[:kept-l.base], 3, l.base+longHeader
	l.record(500, 0x90)
	l.write(t)
	for end, want := range map[cluster.LSN]Found{kept: FoundMessage, lost: FoundOther} {
		if got, err := findMessage(p, end, "\x00"+map[bool]string{true: "kept", false: "lost"}[end == kept]); got != want || err != nil {
			t.Errorf("at %s: %d, want %d (%v)", end, got, want, err)
		}
	}
	if err := os.RemoveAll(filepath.Join(l.dir, SegmentName(1, l.base, uint32(l.seg)))); err != nil {
		t.Fatal(err)
	}
	if got, err := findMessage(p, kept, "\x00kept"); got != FoundMessage || err != nil {
		t.Errorf("the new timeline's file begins with a copy of the old one: %d (%v)", got, err)
	}
}
