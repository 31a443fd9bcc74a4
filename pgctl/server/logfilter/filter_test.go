// SPDX-License-Identifier: Apache-2.0

package logfilter

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	at         = "2027-01-03 02:00:00.000 UTC [7] "
	other      = at + "ERROR:  division by zero\n" + at + "STATEMENT:  select\n\t1/0\n"
	terminated = at + "FATAL:  terminating connection due to administrator command\n" + at + "STATEMENT:  START_REPLICATION\n"
	cancelled  = at + "ERROR:  canceling statement due to user request\n"
	lost       = at + "FATAL:  could not receive data from WAL stream: FATAL:  terminating connection due to administrator command\n\tmore\n"
	parked     = "FATAL:  could not connect to the primary server: connection to server on socket \"/run/parked/.s\" failed\n"
	rejects    = "FATAL:  pg_hba.conf rejects connection for host "
)

func translate(message string) []string {
	german := map[string][]string{
		"ERROR": {"FEHLER"}, "STATEMENT:  ": {"ANWEISUNG:  "}, `portal "%s" does not exist`: {"Portal »%1$s« existiert nicht"},
	}
	return append(german[message], message)
}

func TestFilter(t *testing.T) {
	end := func(o Options) { o.Ending.Open()() }
	plan := func(o Options) { o.Planned.Open()() }
	longAgo := func(o Options) { end(o); plan(o); time.Sleep(grace) }
	for name, c := range map[string]struct {
		entry         string
		before, after func(Options)
		lowered, late bool
	}{
		"parked":              {entry: at + parked + "\t\tThis probably means\n", lowered: true},
		"no prefix":           {entry: parked, lowered: true},
		"verbose":             {entry: at + strings.Replace(parked, "  ", "  08006: ", 1) + at + "LOCATION:  f, f.c:1\n", lowered: true},
		"German":              {entry: at + "FEHLER:  Portal »the_primary_has_ended« existiert nicht\n" + at + "ANWEISUNG:  x\n", lowered: true},
		"probe":               {entry: at + rejects + `"[local]", user "probe", database "postgres", no encryption` + "\n", lowered: true},
		"remote probe":        {entry: at + rejects + `"10.0.0.1", user "[local] probe", database "postgres", no encryption` + "\n"},
		"other role":          {entry: at + rejects + `"[local]", user "app", database "postgres", no encryption` + "\n"},
		"quoted":              {entry: at + "LOG:  statement: -- " + parked + "\t" + parked},
		"in the prefix":       {entry: at + strings.TrimSpace(parked) + " LOG:  statement: drop table t\n"},
		"long":                {entry: at + "LOG:  " + strings.Repeat("x", 3*maxLine) + parked},
		"ended by us":         {entry: terminated, before: end, lowered: true},
		"ended by a user":     {entry: terminated, before: longAgo, after: plan},
		"already gone":        {entry: at + "WARNING:  PID 93 is not a PostgreSQL backend process\n", before: end, lowered: true},
		"a user's wrong PID":  {entry: at + "WARNING:  PID 93 is not a PostgreSQL backend process\n", before: longAgo},
		"cancelled by us":     {entry: cancelled, before: func(o Options) { o.Abandoning.Open()() }, lowered: true},
		"cancelled by a user": {entry: cancelled, before: end},
		"planned":             {entry: lost, before: plan, lowered: true},
		"planned, late news":  {entry: lost, after: plan, lowered: true},
		"crash":               {entry: lost, before: longAgo, after: end, late: true},
	} {
		for _, size := range []int{1, 1 << 15} {
			synctest.Test(t, func(t *testing.T) {
				var out, debug strings.Builder
				o := Options{
					Out: &out, Log: slog.New(slog.NewTextHandler(&debug, &slog.HandlerOptions{Level: slog.LevelDebug})),
					Translate: translate, ProbeRole: "probe", ParkingDir: "/run/parked", Ending: &Window{}, Abandoning: &Window{}, Planned: &Window{},
				}
				f := New(o)
				if c.before != nil {
					c.before(o)
				}
				for piece := range slices.Chunk([]byte(other+c.entry+other+"no end"), size) {
					_, _ = f.Write(piece)
				}
				if time.Sleep(newsDelay / 2); c.after != nil {
					c.after(o)
				}
				time.Sleep(newsDelay)
				plan(o) // too late
				f.Flush()
				want := other + c.entry + other
				if c.lowered {
					want = other + other
				} else if c.late {
					want = other + other + c.entry
				}
				if out.String() != want+"no end" || (debug.Len() > 0) != c.lowered {
					t.Errorf("%s, in pieces of %d:\n%s\nat debug level:\n%s", name, size, &out, &debug)
				}
			})
		}
	}
}
