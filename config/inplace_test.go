// SPDX-License-Identifier: Apache-2.0

package config

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func inPlaceEnv(more ...string) []string {
	return append([]string{"PGQUORUM_IN_PLACE=on", "PGDATA=/var/lib/postgresql/data"}, more...)
}

// TestInPlaceTakesAnyServer: nothing that the plain server accepts is a mistake, or worth a warning.
func TestInPlaceTakesAnyServer(t *testing.T) {
	env := inPlaceEnv("POSTGRES_USER=pgquorum", "PGPORT=7432")
	cfg, warnings, err := Parse(env, []string{"-c", "fsync=off", "-c", "config_file=/missing"}, "Odd_Host!", os.ReadFile)
	if err != nil || warnings != nil || cfg.Self.Name != "db1" || cfg.APIPort != 0 || len(cfg.Args) != 4 || cfg.Secret.Empty() {
		t.Fatalf("%+v, %v, %v", cfg, warnings, err)
	}
}

func TestParseValid(t *testing.T) {
	env := inPlaceEnv("PGQUORUM_NOTIFY=http://hook/", "PGQUORUM_BACKUP_KEEP=soon", "PGQUORUM_TYPO=1", "PGQUORUM_PEERS=a,b", "PGQUORUM_BACKUP_KEY_FILE=/missing")
	_, _, err := Parse(env, nil, "", os.ReadFile)
	for _, name := range []string{"PGQUORUM_BACKUP_KEEP", "PGQUORUM_TYPO", "PGQUORUM_PEERS", "PGQUORUM_BACKUP_KEY_FILE"} {
		if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s is not refused: %v", name, err)
		}
	}
	if cfg, err := ParseValid(env, os.ReadFile); err != nil || cfg.Notify != "http://hook/" {
		t.Fatalf("the webhook is lost: %v", err)
	}
}

// TestPlainEnv: Postgres gets none of our secrets, and keeps the keys of the user's own archive_command.
func TestPlainEnv(t *testing.T) {
	const key = "AWS_SECRET_ACCESS_KEY=key"
	for backup, keeps := range map[string]bool{"PGQUORUM_BACKUP=file:///b": true, "PGQUORUM_BACKUP=s3://b": false, "PGQUORUM_BACKUP_FILE=/b": false} {
		got := PlainEnv(inPlaceEnv(backup, key, "PGQUORUM_BACKUP_KEY=secret", "POSTGRES_PASSWORD=secret"))
		if slices.Contains(got, key) != keeps || strings.Contains(strings.Join(got, " "), "=secret") {
			t.Errorf("with %s: %v", backup, got)
		}
	}
}

func TestReadPrivateFiles(t *testing.T) {
	env := inPlaceEnv("PGQUORUM_BACKUP_KEY_FILE=/private", "PGQUORUM_NOTIFY_FILE=/public", "POSTGRES_PASSWORD_FILE=/private")
	got := ReadPrivateFiles(env, func(path string) bool { return path == "/public" }, func(string) ([]byte, error) { return []byte("key\n"), nil })
	if want := inPlaceEnv("PGQUORUM_NOTIFY_FILE=/public", "POSTGRES_PASSWORD_FILE=/private", "PGQUORUM_BACKUP_KEY=key"); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
