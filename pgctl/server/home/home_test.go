// SPDX-License-Identifier: Apache-2.0

package home

import (
	"slices"
	"strings"
	"testing"
)

// survey has postgres (5), template1 (1) and shop (20000), and a session 77 of ours in postgres.
func survey(t *testing.T, postgresOpen string, locks ...[]string) Survey {
	t.Helper()
	databases := [][]string{{"5", Main, postgresOpen}, {"1", Template, "t"}, {"20000", "shop", "t"}}
	s, ok := ParseSurvey([][][]string{nil, databases, locks, {{"77", "5"}}, {{"f"}}})
	if !ok {
		t.Fatal("the survey was not parsed")
	}
	return s
}

func TestBest(t *testing.T) {
	claim := func(oid string) []string { return []string{oid, "3/9", "40"} }
	for name, c := range map[string]struct {
		s           Survey
		best, names string
	}{
		"nothing is locked":        {survey(t, "t"), Main, "postgres template1 shop"},
		"template1 is copied":      {survey(t, "t", claim("1")), Main, "postgres shop template1"},
		"postgres is claimed":      {survey(t, "t", claim("5")), Template, "template1 shop postgres"},
		"postgres is half dropped": {survey(t, "f", claim("5")), Template, "template1 shop postgres"},
		"a catalog is locked":      {survey(t, "t", []string{"5", "", "40"}, claim("1")), "shop", "shop postgres template1"},
		"postgres is closed":       {survey(t, "f"), Template, "template1 shop"},
		"none is free":             {survey(t, "f", claim("1"), claim("20000")), "", "template1 shop"},
	} {
		best, ok := c.s.Best()
		if names := strings.Join(c.s.Names(), " "); best.Name != c.best || ok != (c.best != "") || names != c.names {
			t.Errorf("%s: best %q, %t; all %q", name, best.Name, ok, names)
		}
	}
}

// An unprivileged role that retries DROP DATABASE makes a new claim each time, which terminates no session.
func TestPersistentClaims(t *testing.T) {
	first, again := survey(t, "t", []string{"5", "3/9", "40"}), survey(t, "t", []string{"5", "3/10", "40"})
	if lasting := again.PersistentClaims(first.Claims); again.BlocksClaim("77", lasting) {
		t.Errorf("%v counts as persistent", lasting)
	}
	if lasting := first.PersistentClaims(first.Claims); !first.BlocksClaim("77", lasting) || first.BlocksClaim("78", lasting) {
		t.Errorf("the wrong sessions block %v", lasting)
	}
}

func TestLoginOrder(t *testing.T) {
	if got := LoginOrder([]string{"shop", Template}); !slices.Equal(got, []string{"shop", Template, Main}) {
		t.Errorf("got %q", got)
	}
}
