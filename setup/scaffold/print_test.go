// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

const pastedStack = "services:\n  db:\n    image: postgres:18\n    volumes: [/srv/db:/var/lib/postgresql]\n"

func tryPrint(t *testing.T, text, flags string, env ...string) (printed, said string, err error) {
	args, err := command.Named("init").Parse(strings.Fields("--print "+flags), time.Now())
	must(t, err)
	var stdout, stderr strings.Builder
	err = runUnder(false, args, Container{Env: env, Version: "1.0.0", GatewayImage: "pgquorum-gateway", Stdin: strings.NewReader(text), Stderr: &stderr}, &stdout)
	return stdout.String(), stderr.String(), err
}

func TestPrintShowsTheKeyOnce(t *testing.T) {
	findKey := regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString
	printed, said, err := tryPrint(t, pastedStack, "--backup s3://bucket/shop?endpoint=localhost", "AWS_ACCESS_KEY_ID=hunter1", "AWS_SECRET_ACCESS_KEY=hunter2")
	must(t, err)
	key := findKey(said)
	if key == "" || findKey(printed) != "" || strings.Contains(printed+said, "hunter") {
		t.Fatal(printed, said)
	}
	for _, again := range [][]string{{printed, ""}, {printed, "--backup /mnt/b"}, {pastedStack, ""}, {pastedStack, "--backup /mnt/b", backupKey + "=" + key}} {
		printed, said, err := tryPrint(t, again[0], again[1], again[2:]...)
		if err != nil || findKey(printed+said) != "" {
			t.Errorf("%q: %v\n%s", again[1:], err, said)
		}
	}
}

func TestPrintKeepsTheEncoding(t *testing.T) {
	clean, _, err := tryPrint(t, pastedStack, "")
	must(t, err)
	for _, mark := range []string{textfile.Mark, "\xff\xfe"} {
		save := func(text string) string { return textfile.EncodeLike(mark, strings.ReplaceAll(text, "\n", "\r\n")) }
		if got, _, err := tryPrint(t, save(pastedStack), ""); err != nil || got != save(clean) {
			t.Errorf("%v\n%q", err, got)
		}
	}
}

func TestPrintRefuses(t *testing.T) {
	for _, c := range [][3]string{
		{"", "", "option -i"},
		{"services: [", "", "is not a compose file"},
		{"services: {app: {image: app}}", "", "looks like Postgres"},
		{pastedStack, "--nodes 3", "does not go with --print"},
		{pastedStack, "--from compose.yml", "does not go with --print"},
		{pastedStack, "--image a$b", "not the name of an image"},
		{pastedStack, "--backup ./backups", "absolute path"},
		{pastedStack, "--backup /etc/dokploy/compose/shop/code/backups", "belongs to Dokploy"},
	} {
		if printed, said, err := tryPrint(t, c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) || printed+said != "" {
			t.Errorf("%q: %v\n%s%s", c, err, printed, said)
		}
	}
}

func TestFillVolume(t *testing.T) {
	dir, program := t.TempDir(), filepath.Join(t.TempDir(), "program")
	must(t, os.WriteFile(filepath.Join(dir, "postgres.partial"), nil, 0o644)) // of an interrupted run
	for _, text := range []string{"version 1", "version 1", "version 2"} {
		must(t, os.WriteFile(program, []byte(text), 0o644))
		must(t, fillVolume(dir, program))
		got, err := os.ReadFile(filepath.Join(dir, "postgres"))
		must(t, err)
		entries, err := os.ReadDir(dir)
		must(t, err)
		if string(got) != text || len(entries) != 4 { // one version, its two names and the script
			t.Errorf("%q in %v", got, entries)
		}
	}
}

// TestCheckProvided: the database waits for the volume and no longer, and Docker's tiny interval does not become a busy loop.
func TestCheckProvided(t *testing.T) {
	marks := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if checkProvided(ctx, marks) == nil {
			t.Fatal("an empty volume is healthy")
		}
		must(t, os.WriteFile(filepath.Join(marks, providedMark), nil, 0o644))
		for _, want := range []time.Duration{0, checkPause, checkPause} {
			start := time.Now() // of the test's own clock
			must(t, checkProvided(t.Context(), marks))
			if took := time.Since(start); took != want {
				t.Errorf("it took %s, want %s", took, want)
			}
		}
	})
}
