// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestLevelHazards(t *testing.T) {
	const both = lowersCommit | storesCommit
	for text, want := range map[string]hazard{
		"set synchronous_commit = local":                                         lowersCommit,
		`SET "Synchronous_Commit" TO 'remote_write'`:                             lowersCommit,
		"set synchronous_commit /* on */ = local":                                lowersCommit,
		"set synchronous_commit = on; reset synchronous_commit":                  lowersCommit,
		"select set_config('synchronous_commit', $1, true)":                      lowersCommit,
		"select set_config('synchronous_commit', on_or_not(), true)":             lowersCommit,
		"options\x00--synchronous-commit=local\x00":                              lowersCommit,
		"alter role app set synchronous_commit = local":                          both,
		"alter system set synchronous_commit = remote_write":                     both,
		"alter subscription s set (synchronous_commit = off)":                    storesCommit,
		"do $$ begin CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p; end $$":  storesCommit,
		"SET LOCAL synchronous_commit TO OFF":                                    0,
		"set synchronous_commit = off; create table t ()":                        0,
		"synchronous_commit\x00remote_apply\x00":                                 0,
		"select set_config('synchronous_commit', 'on', false)":                   0,
		"show synchronous_commit; select current_setting('synchronous_commit')":  0,
		"create table subscription (); insert into log values ('synchronous c')": 0,
	} {
		if got, _ := levelHazards([]byte(text)); got != want {
			t.Errorf("%q: %b, want %b", text, got, want)
		}
	}
}

// TestLevelInLongMessage: the setting's name is found wherever the parts of a message divide it.
func TestLevelInLongMessage(t *testing.T) {
	const set = "; set synchronous_commit = local"
	for cut := range len(set) {
		s, whole := NewSession(), encodeQuery("select '"+strings.Repeat("x", 2*bufferSize)+"'"+set)
		s.level.state = levelFit
		at := len(whole) - len(set) + cut - 1
		s.WatchCommitLevel(whole[:bufferSize])
		s.WatchCommitLevelPart(whole[bufferSize:at])
		s.WatchCommitLevelPart(whole[at:])
		if s.level.state != levelSuspect {
			t.Errorf("the cut at %d hides it", cut)
		}
	}
}

// levelServer models how Postgres keeps the synchronous_commit of one session.
type levelServer struct {
	s                   *Session
	byDefault           string
	committed, set, now string // at the last commit, by the open transaction's SET, and with its SET LOCAL
	open, wrote         bool
	questions           int
}

// check answers the gateway's own statements before a query.
func (m *levelServer) check(query []byte) {
	for range 2 {
		own := m.s.CheckCommitLevel(query)
		if own == nil {
			return
		}
		m.questions++
		if strings.Contains(string(own), "SET") {
			m.committed, m.set, m.now = "on", "on", "on"
		} else {
			m.s.TrackBackend(encode('D', fmt.Appendf(nil, "\x00\x01\x00\x00\x00%c%s", len(m.now), m.now)))
		}
		m.s.TrackBackend(packet("Z I | Z I"))
	}
}

// run runs a statement. It returns the value with which that has committed a write, if it has, and the gateway's doubt.
func (m *levelServer) run(sql, value string, checks bool) (committedWith string, doubt CommitDoubt) {
	query := encodeQuery(strings.ReplaceAll(sql, "?", value))
	if checks {
		m.check(query)
	}
	m.s.WatchCommitLevel(query)
	m.s.Forward(query)
	for statement := range strings.SplitSeq(sql, "; ") {
		switch statement {
		case "begin":
			m.open = true
		case "commit":
			m.open = false
		case "rollback":
			m.open, m.wrote, m.set = false, false, m.committed
		case "set synchronous_commit = ?", "select set_config('synchronous_commit', '?', false)":
			m.set, m.now = value, value
		case "set local synchronous_commit = ?":
			m.now = value
		case "select lower_and_write()":
			m.set, m.now, m.wrote = "local", "local", true
		case "reset all", "reset synchronous_commit":
			m.set, m.now = m.byDefault, m.byDefault
		case "insert into t select", "select write()":
			m.wrote = true
		}
	}
	response := packet("C | Z T")
	if !m.open {
		if m.wrote {
			committedWith = m.now
		}
		response, m.committed, m.now, m.wrote = packet("C | Z I"), m.set, m.set, false
	}
	doubt = m.s.DoubtLevel(response, true)
	m.s.TrackBackend(response)
	return committedWith, doubt
}

// TestLowCommitsAreDoubted runs random sessions. Every write that commits with local or remote_write must be held back,
// also if the gateway's checks are skipped. A session that never has such a value costs one question, and no wait
// (PROTOCOL 16.26.a).
func TestLowCommitsAreDoubted(t *testing.T) {
	catalog := catalogOf(t,
		routine{name: "write", language: "sql", volatility: "v"},
		routine{name: "lower_and_write", language: "sql", volatility: "v", body: []byte("set synchronous_commit = local")})
	plain := []string{"begin", "commit", "rollback", "select 1", "insert into t select", "select write()", "set local synchronous_commit = ?", "set synchronous_commit = ?"}
	all := append([]string{
		"select set_config('synchronous_commit', '?', false)", "reset all", "reset synchronous_commit", "reset all; insert into t select",
		"set synchronous_commit = ?; insert into t select", "select lower_and_write()",
	}, plain...)
	low := 0
	for seed := range uint64(2000) {
		rng, mayBeLow := rand.New(rand.NewPCG(seed, 1)), seed%4 > 0
		statements, values := plain, []string{"on", "off"}
		if mayBeLow {
			statements, values = all, []string{"on", "off", "local", "remote_write"}
		}
		first := values[rng.IntN(len(values))]
		m, history := levelServer{s: NewSession(), byDefault: first, committed: first, set: first, now: first}, []string{first}
		m.s.UseCurrentCatalog(catalog)
		for range 12 {
			sql, value := statements[rng.IntN(len(statements))], values[rng.IntN(len(values))]
			history = append(history, strings.ReplaceAll(sql, "?", value))
			with, doubt := m.run(sql, value, !mayBeLow || rng.IntN(5) > 0)
			isLow := with == "local" || with == "remote_write"
			if isLow {
				low++
			}
			if (isLow && doubt == NoDoubt) || (!mayBeLow && (doubt != NoDoubt || m.questions > 1)) {
				t.Fatalf("seed %d: %q commits with %q, and has the doubt %d after %d questions", seed, history, with, doubt, m.questions)
			}
		}
	}
	if low < 500 {
		t.Errorf("only %d commits had a low value", low)
	}
}

func TestWithSyncCommit(t *testing.T) {
	const create, added = "create subscription s connection 'a=(b);' publication p", "synchronous_commit = on"
	for sql, want := range map[string]string{
		create:                                  create + " WITH (" + added + ")",
		create + `, "Q" -- all` + "\n; table t": create + `, "Q" WITH (` + added + ") -- all\n; table t",
		create + " with (binary /* ) */ ) ;":    create + " with (binary /* ) */ , " + added + ") ;",
		create + ";" + create:                   create + " WITH (" + added + ");" + create + " WITH (" + added + ")",

		create + " with (Synchronous_Commit = off)": "",
		create + " with ()":                         "",
		create + " with":                            "",
		create + ",":                                "",
		create + " /* open":                         "",
		"select $$;" + create + "$$":                "",
		"create subscription s":                     "",
	} {
		if got := withSyncCommit(sql); (want != "" && got != want) || (want == "" && got != sql) {
			t.Errorf("%s becomes %s", sql, got)
		}
	}
}
