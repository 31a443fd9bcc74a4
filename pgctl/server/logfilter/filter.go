// SPDX-License-Identifier: Apache-2.0

package logfilter

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// pgquorum terminates sessions, probes logins and cuts off WAL streams on purpose, and Postgres logs each as an error.
// Those would hide the real ones. So the server's standard error passes through a Filter, which "lowers" such entries
// to pgquorum's debug level.
//
// Most of them could also have another cause, and are lowered only if a Window shows that pgquorum was doing just that
// at the time. A standby may learn only afterwards that its stream was ended on purpose, so it holds those errors back
// for newsDelay.

const (
	maxLine = 4096 // none of our errors is longer
	// newsDelay is how long a standby may take to hear that the end of its stream was planned.
	newsDelay = 2 * time.Second
)

// Options is what New needs.
type Options struct {
	Out io.Writer
	Log *slog.Logger // gets the lowered lines

	Translate             func(message string) []string // into each language that the log may use
	ProbeRole, ParkingDir string

	Ending     *Window // this node terminates sessions, or stops Postgres
	Abandoning *Window // it gives up a statement or a login of its own
	Planned    *Window // the primary ends its streams on purpose
}

// Filter is the standard error of one Postgres.
type Filter struct {
	opt   Options
	known func() *classifier // made at the first line, so that Postgres starts meanwhile

	mu      sync.Mutex
	partial []byte   // a line without its end
	midLine bool     // the beginning of a long line has been handled
	current *entry   // nil: the last entry passed
	held    []*entry // those that wait for newsDelay, oldest first
}

// entry is an error with its details.
type entry struct {
	logged  time.Time
	lowered bool
	text    string // while it is held
}

// New returns a Filter.
func New(o Options) *Filter {
	return &Filter{opt: o, known: sync.OnceValue(func() *classifier { return new(newClassifier(o)) })}
}

func (f *Filter) Write(b []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	passed := make([]byte, 0, len(f.partial)+len(b))
	for piece := range bytes.Lines(b) {
		f.partial = append(f.partial, piece...)
		whole := piece[len(piece)-1] == '\n'
		if !whole && len(f.partial) < maxLine {
			break
		}
		if f.passes(string(f.partial)) {
			passed = append(passed, f.partial...)
		}
		f.partial, f.midLine = f.partial[:0], !whole
	}
	_, err := f.opt.Out.Write(passed)
	return len(b), err
}

// passes lowers or holds a line, or reports that it is to be written now.
func (f *Filter) passes(line string) bool {
	if !f.midLine && !f.known().continues(line) {
		f.current = f.begin(f.known().causeOf(line))
	}
	switch {
	case f.current == nil:
		return true
	case f.current.lowered:
		f.lower(line)
	default:
		f.current.text += line
	}
	return false
}

func (f *Filter) begin(c cause) *entry {
	switch {
	case c == always, c == whileEnding && f.opt.Ending.explains(time.Now()), c == whileAbandoning && f.opt.Abandoning.explains(time.Now()):
		return &entry{lowered: true}
	case c == whilePlanned:
		e := &entry{logged: time.Now()}
		f.held = append(f.held, e)
		time.AfterFunc(newsDelay, func() { f.release(e.logged) })
		return e
	}
	return nil
}

// release decides on the entries that were held up to a time.
func (f *Filter) release(until time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for ; len(f.held) > 0 && !f.held[0].logged.After(until); f.held = f.held[1:] {
		e := f.held[0]
		if f.opt.Planned.explains(e.logged) {
			f.lower(e.text)
		} else {
			_, _ = io.WriteString(f.opt.Out, e.text) // nowhere to report an error
		}
		if f.current == e {
			f.current = nil
		}
	}
}

func (f *Filter) lower(text string) {
	f.opt.Log.Debug("expected message of postgres", "line", strings.TrimSpace(text))
}

// Flush writes what is left when Postgres has exited.
func (f *Filter) Flush() {
	f.release(time.Now())
	f.mu.Lock()
	defer f.mu.Unlock()
	_, _ = f.opt.Out.Write(f.partial) // as above
	f.partial = nil
}
