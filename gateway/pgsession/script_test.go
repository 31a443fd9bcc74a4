// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"strings"
	"testing"
)

func sessionFor(hello string) *Session {
	s := NewSession()
	s.IdentifyClient(&Client{startupMessage: []byte("12345678" + strings.ReplaceAll("user app database app "+hello+" ", " ", "\x00"))})
	return s
}

// TestScriptDetection: psql is known under any name, and drivers are not taken for it.
func TestScriptDetection(t *testing.T) {
	const (
		named = "application_name shop "
		done  = " | > C | > Z I | "
	)
	for _, c := range []struct {
		name, hello, script string
		ends                bool
	}{
		{"psql", "application_name psql ", "Q COMMIT" + done + "P a x | S | > 1 | > Z I | Q insert", true},
		{"pg_restore", "application_name pg_restore ", "Q insert", true},
		{"psql that sets a name", "application_name psql ", "Q set application_name = a | > S= application_name a" + done + "Q insert", true},
		{"psql behind a pooler", "", "Q COMMIT" + done + "Q SET application_name='psql'; | > S= application_name psql" + done + "Q insert", true},
		{"PGAPPNAME, with -f", named, "Q COMMIT;" + done + "Q insert;", true},
		{"PGAPPNAME, with -c", named + "client_encoding UTF8 ", "Q select" + done + "Q insert", true},
		{"PGAPPNAME, with \\bind", named, "Q select;" + done + "P - insert | B - | E | S", true},
		{"PGAPPNAME, at the end of --single-transaction", named, "Q BEGIN | > C | > Z T | Q insert; | > C | > Z T | Q COMMIT", true},
		{"an empty PGAPPNAME", "", "Q SET a = 1;" + done + "Q select;" + done + "Q insert", true},
		{"a driver without a name", "", "Q BEGIN" + done + "Q insert;", false},
		{"a pooler", "", "Q SET client_encoding='UTF8';" + done + "Q insert", false},
		{"a driver that prepares", named, "P - insert | B - | E | S", false},
		{"a driver that names its statements", named, "Q select;" + done + "P a insert; | B a | E | S", false},
		{"a driver that has ended a transaction", named, "Q select;" + done + "Q COMMIT" + done + "Q insert;", false},
		{"a driver that is not libpq", named + "DateStyle ISO ", "Q insert;", false},
	} {
		s := sessionFor(c.hello)
		play(s, c.script+thenShutdown)
		want := map[bool]string{true: "08007", false: "08007, ZI"}[c.ends]
		if v := s.ServerLost(); (v.Over != "") != c.ends || summarize(v.Tell) != want {
			t.Errorf("%s: the client gets %q, over %q", c.name, summarize(v.Tell), v.Over)
		}
	}
}

// TestScriptStops: psql loses its connection if anything of it is lost, and only then.
func TestScriptStops(t *testing.T) {
	const begun = "Q begin; | > C | > Z T"
	for script, want := range map[string]string{
		"Q insert; | > C | > Z I":             "",
		begun:                                 "",
		begun + " | Q insert;":                "", // it is sent again
		begun + " | Q insert; | > C | > Z T":  "40001",
		begun + " | Q x; | > E 1 | > Z E":     "40001",
		begun + " | Q select; | > T | > D":    "40001",
		begun + " | Q commit;":                "08007",
		"Q copy t from stdin; | > G | d some": "08007",
	} {
		s := sessionFor("application_name psql ")
		play(s, script+thenShutdown)
		if v := s.ServerLost(); summarize(v.Tell) != want || (v.Over != "") != (want != "") || want != "" && !isFatal(firstMessage(v.Tell)) {
			t.Errorf("%s: the client gets %q, over %q", script, v.Tell, v.Over)
		}
	}
}
