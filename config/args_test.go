// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
)

// TestPort: peers reach Postgres where the command line has it, in each of its forms.
func TestPort(t *testing.T) {
	for _, args := range [][]string{{"-p", "5433"}, {"-jp5433"}, {"-p", "1", "--port=5433"}} {
		if got := (Config{Args: args, Postgres: Postgres{Port: 7}}).ServerPort(); got != 5433 {
			t.Errorf("%q: port %d", args, got)
		}
	}
}

func TestArguments(t *testing.T) {
	for _, c := range []struct {
		args string
		bad  int
	}{
		{"-c|work_mem=1MB|-cport=5433|--shared-buffers=1GB|-p|5433", 0},
		{"-c|synchronous_standby_names=x", 1},
		{"-csynchronous_standby_names=x", 1},
		{"--synchronous-standby-names=x", 1},
		{"--Synchronous_Standby_Names=x", 1},
		{"-c|synchronous-standby-names", 1},
		{"-jc|restore_command=x", 1},
		{"-F", 1},
		{"-jF", 1},
		{"-c|fsync=off|-c|full_page_writes=0|-c|hot_standby=off", 3},
		{"-c|fsync=on|-c|wal_level=logical|-c|max_wal_senders=40|-c|recovery_min_apply_delay=0ms", 0},
		{"-c|wal_level=minimal|-c|max_wal_senders=0|-c|recovery_min_apply_delay=5s", 3},
		{"-c|recovery_target_time=now|-c|recovery_target=immediate", 2},
		{"-D|-c|-c|work_mem=1MB", 1}, // the value of -D is "-c", which holds no postgresql.conf
		{"--single|x", 1},
		{"-C|port", 1},
	} {
		_, _, err := Parse(baseEnv, append([]string{"postgres"}, strings.Split(c.args, "|")...), "pg2", noFiles)
		got := 0
		if e, ok := errors.AsType[*Error](err); ok {
			got = len(e.Problems)
		}
		if got != c.bad {
			t.Errorf("%s: %d problems, want %d: %v", c.args, got, c.bad, err)
		}
	}
}

// TestHBAFile: a missing hba_file is reported like a missing ident_file.
func TestHBAFile(t *testing.T) {
	cfg := Config{Args: []string{"-c", "hba_file=/gone/x"}, Postgres: Postgres{DataDir: "/data"}}
	if err := cfg.CheckFiles(noFiles); err == nil || !strings.Contains(err.Error(), "argument -c hba_file=/gone/x: /gone/x cannot be read") {
		t.Errorf("got %v", err)
	}
}

// A configuration file that the command line names must be there: without it Postgres would run with other settings.
func TestNamedFiles(t *testing.T) {
	files := func(name string) ([]byte, error) {
		if strings.HasPrefix(name, "/there/") {
			return nil, nil
		}
		return nil, fs.ErrNotExist
	}
	for _, c := range []struct{ args, want string }{
		{"-c|config_file=/there/postgresql.conf", ""},
		{"-D|/there|-c|ident_file=/there/pg_ident.conf", ""},
		{"-D|/var/lib/postgresql/18/docker", ""}, // created at the first start
		{"-c|config_file=/var/lib/postgresql/18/docker/postgresql.conf", ""},
		{"-D|/gone|-c|config_file=/there/postgresql.conf", ""},
		{"-c|config_file=/gone/postgresql.conf", "argument -c config_file=/gone/postgresql.conf: /gone/postgresql.conf cannot be read: file does not exist"},
		{"--config-file=/gone/x", "argument --config-file=/gone/x: /gone/x cannot be read"},
		{"-c|ident_file=/gone/x", "argument -c ident_file=/gone/x: /gone/x cannot be read"},
		{"-c|hba_file=/there/pg_hba.conf", ""},
		{"-D/gone", "argument -D/gone: /gone/postgresql.conf cannot be read"},
	} {
		_, _, err := Parse(baseEnv, strings.Split(c.args, "|"), "pg2", files)
		var e *Error
		if (c.want == "") != (err == nil) || err != nil && (!errors.As(err, &e) || len(e.Problems) != 1 || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v", c.args, err)
		}
	}
}
