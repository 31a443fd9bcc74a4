// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgctl/server/logfilter"
	"github.com/pgquorum/pgquorum/pgctl/server/logmsg"
)

// The stderr of Postgres passes through this process on its way to the container's log. Some facts appear nowhere else,
// so it is read on the way: why the server has exited, commits whose wait for standbys was cancelled, and invalid
// pages. The log may be in any language, and clients can get text of their choice into it. A filter then deals with the
// errors that pgquorum itself causes, as by test logins and by terminating processes.

// Limits of the retained end of the server log.
const (
	tailLines    = 20
	tailLineSize = 2048
)

// logTail passes Postgres' stderr through and retains its last lines. It also counts cancelled waits for synchronous
// replication, which only the log reports (PROTOCOL 3.7.a).
type logTail struct {
	out            io.Writer
	cancelMessages []string // that message, in each language the log may use
	pages          pageComplaints

	mu          sync.Mutex
	recent      []string
	partial     []byte
	cancelled   int
	cancelledBy string // the PID of the last one, if the log shows it
}

// takeCancelled returns and resets the count of cancelled waits, with the PID of the last one.
func (t *logTail) takeCancelled() (n int, pid string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n, pid = t.cancelled, t.cancelledBy
	t.cancelled, t.cancelledBy = 0, ""
	return n, pid
}

func (t *logTail) Write(b []byte) (int, error) {
	_, _ = t.out.Write(b) // after an error nobody would read the pipe any more, and Postgres would hang
	t.mu.Lock()
	defer t.mu.Unlock()
	for rest := b; len(rest) > 0; {
		line, after, whole := bytes.Cut(rest, []byte{'\n'})
		if free := tailLineSize - len(t.partial); free > 0 {
			t.partial = append(t.partial, line[:min(free, len(line))]...)
		}
		rest = after
		if !whole {
			break
		}
		text := string(t.partial)
		if !isLoginRejection(text) {
			t.recent = append(t.recent, text)
		}
		// Messages about invalid pages are passed on to their repair.
		t.pages.read(text)
		for _, message := range t.cancelMessages {
			if before, found := strings.CutSuffix(text, message); found && strings.Index(before, ":  ") == len(before)-3 { // and not quoted by a client
				t.cancelled++
				t.cancelledBy = ""
				if m := logPID.FindStringSubmatch(before); m != nil {
					t.cancelledBy = m[1]
				}
			}
		}
		t.partial = t.partial[:0]
		if len(t.recent) > tailLines {
			t.recent = t.recent[1:]
		}
	}
	return len(b), nil
}

func (t *logTail) lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]string{}, t.recent...)
}

// logPID matches the PID in the default log_line_prefix.
var logPID = regexp.MustCompile(`\[(\d+)`)

// isLoginRejection reports whether a line only rejects a connection. Hundreds of these may follow the line that
// explains an exit, and unauthenticated clients choose the names in them.
func isLoginRejection(line string) bool {
	return strings.Contains(line, "FATAL:  ") && loginRejection.MatchString(line)
}

var loginRejection = regexp.MustCompile(`FATAL:  (the database system is |\w+ authentication failed for user |canceling authentication |no pg_hba\.conf entry |` +
	`pg_hba\.conf rejects |(role|database) ".*" (does not exist|is not )|sorry, too many clients|remaining connection slots )`)

// waitCancelled is logged when a client cancels a commit that waits for synchronous replication.
const waitCancelled = "canceling wait for synchronous replication due to user request"

// translations returns a message in English and in the language of the server log.
func (p *Postgres) translations(bin, message string) []string {
	lc := p.config.UserSettings()["lc_messages"]
	for _, name := range []string{"LC_ALL", "LC_MESSAGES", "LANG"} {
		lc = cmp.Or(lc, proc.Getenv(p.env, name))
	}
	messages := []string{message}
	of := logmsg.Params{Bin: bin, Major: p.major(), LC: lc, Env: func(name string) string { return proc.Getenv(p.env, name) }}
	if text := logmsg.Translate(of, message); text != "" {
		messages = append(messages, text)
	}
	return messages
}

// newLogFilter returns the way from a server to the container's log. Whatever terminates its processes as a matter of
// course opens p.ending meanwhile.
func newLogFilter(p *Postgres, bin string) *logfilter.Filter {
	// These explain expected errors: the role of our test logins, the socket at which a WAL receiver without an
	// upstream waits, and the times in which we terminate processes, give up on a statement, or a primary ends its
	// streams.
	return logfilter.New(logfilter.Options{
		Out: p.opt.Stderr, Log: p.opt.Log, Translate: func(message string) []string { return p.translations(bin, message) },
		ProbeRole: gate.ProbeRole, ParkingDir: p.opt.parkingDir(), Ending: &p.ending, Abandoning: &p.abandoning, Planned: p.opt.Planned,
	})
}

// cancelledWaits returns how many synchronous replication waits were cancelled since the last call, and the PID of the
// last one.
func (p *Postgres) cancelledWaits() (n int, pid string) {
	s := p.supervisor.current()
	if s == nil {
		return 0, ""
	}
	return s.tail.takeCancelled()
}

// fatalLogLine picks the line that most likely explains an exit: the last FATAL or PANIC, with the WAL record that was
// being replayed. Lines that only terminate a session or a WAL receiver count if there is nothing else.
func fatalLogLine(lines []string) string {
	if len(lines) == 0 {
		return "no output"
	}
	reason := lines[len(lines)-1]
	for i, l := range slices.Backward(lines) {
		at := max(strings.Index(l, "FATAL:"), strings.Index(l, "PANIC:"))
		if at < 0 {
			continue
		}
		if record := redoRecord(lines[i+1:]); record != "" {
			return l[at:] + redoAt + record + ")"
		}
		if i > 0 && strings.HasSuffix(l, " contains errors") { // refers to our wrapper file; the line before names the user's
			if _, cause, found := strings.Cut(lines[i-1], "LOG:  "); found {
				return "FATAL:  " + cause
			}
		}
		if !strings.Contains(l, "FATAL:  terminating ") {
			return l[at:] + errorDetail(l, lines[i+1:])
		}
		reason = l[at:]
	}
	return reason
}

// errorDetail returns the DETAIL that the same process logged next, or "".
func errorDetail(reason string, after []string) string {
	if len(after) == 0 {
		return ""
	}
	of, next := logPID.FindStringSubmatch(reason), logPID.FindStringSubmatch(after[0])
	if _, text, found := strings.Cut(after[0], "DETAIL:  "); found && of != nil && next != nil && of[1] == next[1] {
		return " (" + strings.TrimSuffix(text, ".") + ")"
	}
	return ""
}

const redoAt = " (replaying the WAL record at "

// redoRecord finds the WAL record that was being replayed in the lines that follow an error.
func redoRecord(lines []string) string {
	for _, l := range lines {
		if _, record, found := strings.Cut(l, "CONTEXT:  WAL redo at "); found {
			return record
		}
		if !strings.Contains(l, "DETAIL:") && !strings.Contains(l, "HINT:") && !strings.HasPrefix(l, "\t") {
			return ""
		}
	}
	return ""
}
