// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgsession

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractSplit: in random query strings that Postgres accepts, splitStatements finds the statements that Postgres
// runs, or reports that it cannot.
func TestContractSplit(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		conf, conforming := "escape_string_warning=off\n", []string{"on", "off"}
		if l.Version >= 19 { // which has only standard strings
			conf, conforming = "", conforming[:1]
		}
		s := l.Init("p", conf+"log_min_messages=fatal\n")
		s.Start()
		c, rng := s.Conn(), rand.New(rand.NewPCG(1, uint64(l.Version)))
		compared := 0
		for i := range 6000 {
			pgtest.Query(t, c, "set standard_conforming_strings="+conforming[i%len(conforming)])
			text := randomText(rng)
			results, err := c.Exec(t.Context(), text).ReadAll()
			parts, ok := splitStatements(text)
			if err != nil || !ok {
				continue
			}
			var want, got []string
			for _, r := range results {
				want = append(want, strings.Fields(r.CommandTag.String())...)
			}
			for _, p := range parts {
				got = append(got, strings.ToUpper(words(p.bare)[0]))
			}
			if want = slices.DeleteFunc(want, func(w string) bool { return w == "1" }); !slices.Equal(got, want) {
				t.Fatalf("%q: found %v, and Postgres ran %v", text, got, want)
			}
			compared++
		}
		if compared < 1000 {
			t.Errorf("only %d query strings were compared", compared)
		}
	})
}

// randomText has statements whose comments, strings and names look like the ends and beginnings of others.
func randomText(rng *rand.Rand) (text string) {
	one := func(of ...string) string { return of[rng.IntN(len(of))] }
	noise := func() (s string) {
		for range rng.IntN(4) {
			s += one(";", "; set a.b=1;", "'", "''", `"`, `\`, `\\`, "--", "/*", "*/", "$$", "$a$", "\n", "\r", " x", "é")
		}
		return s
	}
	gap := func() string { return one(" ", " ", "--"+noise()+"\n", "/*"+noise()+"*/") }
	for range 1 + rng.IntN(3) {
		value := one("1", "'"+noise()+"'", "E'"+noise()+"'", "$$"+noise()+"$$", "$a$"+noise()+"$a$")
		text += gap() + one("select"+gap()+value+gap()+one("", "as a$$", `as "x`+noise()+`"`), "set"+gap()+"a.b ="+gap()+value) + gap() + ";"
	}
	return text + gap()
}
