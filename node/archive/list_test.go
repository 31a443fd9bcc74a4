// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// storeObjects writes objects into the directory of a file:// bucket.
func storeObjects(t *testing.T, dir string, objects map[string]string) {
	t.Helper()
	at := time.Date(2026, 1, 2, 9, 0, 0, 5, time.UTC)
	for key, text := range objects {
		path := filepath.Join(dir, key)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, at, at)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestBackupsJSON pins the keys, which scripts rely on.
func TestBackupsJSON(t *testing.T) {
	dir, empty := t.TempDir(), t.TempDir()
	const base = `{"id":"b","node":"pg2","began":"2026-01-02T03:00:00.5Z","ended":"2026-01-02T03:01:00.5Z","bytes":900,"stored":300,` +
		`"start":{"timeline":1,"lsn":16777256},"end":{"timeline":1,"lsn":16777472}}`
	objects := map[string]string{
		"a/backups/b.json": base, "a/wal/000000010000000000000001.zst": "x",
		"b/backups/b.json": base, "b/wal/000000010000000000000003.zst": "x",
	}
	for i, id := range []string{"a", "b", "c"} {
		objects["lines/"+id+".json"] = `{"id":"` + id + `","cluster":"shop","postgres":18,"segment":16777216,"began":"2026-01-01T00:00:0` + "123"[i:i+1] + `Z"}`
	}
	storeObjects(t, dir, objects)
	env := []string{"PGQUORUM_BACKUP=file://" + dir, "PGQUORUM_RESTORE_FROM=file://" + empty}
	var out, got bytes.Buffer
	if err := errors.Join(BackupsJSON(t.Context(), env, &out), json.Compact(&got, out.Bytes())); err != nil {
		t.Fatal(err)
	}
	const bases = `"base_backups":[{"id":"b","node":"pg2","began":"2026-01-02T03:00:00Z","bytes":900,"stored_bytes":300}]`
	want := `{"locations":[{"address":"file://` + dir + `","lines":[` +
		`{"id":"a","cluster":"shop","postgres":18,"since":"2026-01-01T00:00:01Z","restorable_from":"2026-01-02T03:01:01Z","restorable_to":"2026-01-02T09:00:00Z","stored_bytes":189,"stored_wal_bytes":1,` + bases + `},` +
		`{"id":"b","cluster":"shop","postgres":18,"since":"2026-01-01T00:00:02Z","missing_object":"b/wal/000000010000000000000001.zst","stored_bytes":189,"stored_wal_bytes":1,` + bases + `},` +
		`{"id":"c","cluster":"shop","postgres":18,"since":"2026-01-01T00:00:03Z","stored_bytes":0,"stored_wal_bytes":0,"base_backups":[]}],"stored_bytes":378},` +
		`{"address":"file://` + empty + `","lines":[],"stored_bytes":0}]}`
	if got.String() != want {
		t.Errorf(" got %s\nwant %s", &got, want)
	}
	out.Reset()
	storeObjects(t, empty, map[string]string{"lines/x.json": "{"})
	if err := BackupsJSON(t.Context(), env, &out); err == nil || out.Len() > 0 {
		t.Errorf("with a damaged object: %q, %v", &out, err)
	}
}

// TestList: backups can be listed with PGQUORUM_RESTORE_FROM alone.
func TestList(t *testing.T) {
	dir := t.TempDir()
	for env, want := range map[string]string{
		"PGQUORUM_BACKUP=file://" + dir:       "There are no backups in file://" + dir,
		"PGQUORUM_RESTORE_FROM=file://" + dir: "There are no backups in file://" + dir,
		"PGQUORUM_RESTORE=latest":             "PGQUORUM_BACKUP: is not set",
	} {
		var out strings.Builder
		if err := ListBackups(t.Context(), []string{env}, &out); err != nil {
			out.WriteString(err.Error())
		}
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: %s", env, &out)
		}
	}
}
