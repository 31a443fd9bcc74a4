// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"postgresql://u:p@a":                      "a:5432 postgres host='a' port='5432' user='u' password='p'",
		"postgres://u@a:1, [::1],[::2]:65535/app": "a:1, [::1]:5432, [::2]:65535 app host='a' port='1' user='u' password=''",
		`postgresql://a%40b:p@s:s%2F'\@h?sslmode=verify-full&sslrootcert=/ca&target_session_attrs=any`: `h:5432 postgres host='h' port='5432' user='a@b' sslmode='verify-full' sslrootcert='/ca' password='p@s:s/\'\\'`,
	} {
		u, err := Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got := u.String() + " " + u.Database + " " + ConnInfo(u.Login(u.Hosts[0])); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
}

// TestParseErrors: an error names the cause, and never shows the password.
func TestParseErrors(t *testing.T) {
	for text, want := range map[string]string{
		"host":                             "has no USER@",
		"u:hunter2/x@host":                 "%2F",
		"u:hunter2?x@host":                 "%3F",
		"u:hunter2%@host":                  "%25",
		"u:hunter2%0A@host":                "cannot be read",
		"u:hunter2@":                       "HOST:PORT",
		"u:hunter2@a,,b":                   "HOST:PORT",
		"u:hunter2@a:65536":                "HOST:PORT",
		"u:hunter2@a b":                    "HOST:PORT",
		"u@host?password=hunter2":          "an option other than",
		"u:hunter2@host?sslmode=on":        "an sslmode other than",
		"u:hunter2@host?sslmode=verify-ca": "no sslrootcert",
	} {
		if _, err := Parse("postgresql://" + text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestExplain(t *testing.T) {
	u, h := URL{User: "mover"}, Host{"old", 5432}
	for code, want := range map[string]string{
		"28P01": "refuses the password of mover", "42501": `ALTER ROLE "mover" REPLICATION`, "53300": "max_wal_senders", "57P03": "does not answer",
		"28000": `for this node (10.0.0.7): add one`, "3D000": "refuses the login: no pg_hba.conf",
	} {
		err := u.explain(h, "", &pgconn.PgError{Code: code, Message: `no pg_hba.conf entry for host "10.0.0.7"`})
		if !strings.Contains(err.Error(), want) || errors.Is(err, ErrDown) != (code == "57P03") {
			t.Errorf("%s: %v", code, err)
		}
	}
}

func TestObstacles(t *testing.T) {
	german := Collation{Locale{"c", "de_DE.utf8"}, "2.36"}
	source := Survey{Major: 17, WALLevel: "replica", Superuser: "postgres", Extensions: []string{"plpgsql"}, Collations: []Collation{german}}
	for want, change := range map[string]func(*Survey, *Image){
		"":                              func(*Survey, *Image) {},
		"use an image with 17":          func(_ *Survey, i *Image) { i.Major = 18 },
		"wal_level=minimal":             func(s *Survey, _ *Image) { s.WALLevel = "minimal" },
		"no superuser":                  func(s *Survey, _ *Image) { s.Superuser = "" },
		"lacks: timescaledb":            func(_ *Survey, i *Image) { i.MissingLibraries = "timescaledb" },
		"lacks: postgis: use":           func(s *Survey, _ *Image) { s.Extensions = []string{"plpgsql", "postgis"} },
		"the locale de_DE.utf8":         func(_ *Survey, i *Image) { clear(i.Collations) },
		"2.36, and this image by 2.41,": func(_ *Survey, i *Image) { i.Collations[german.Locale] = "2.41" },
	} {
		s, here := source, Image{Major: 17, Extensions: []string{"plpgsql"}, Collations: map[Locale]string{german.Locale: "2.36"}}
		change(&s, &here)
		if got := s.Obstacles(here); len(got) != min(len(want), 1) || !strings.Contains(strings.Join(got, ""), want) {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
