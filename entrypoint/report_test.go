// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestReportKeepsSecrets puts a secret wherever a user may have one. A report shows what is beside it, and not the
// secret.
func TestReportKeepsSecrets(t *testing.T) {
	const secret = "hunter2"
	state, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(state)
	data := t.TempDir()
	for path, text := range map[string]string{
		filepath.Join(state, "run", "none"):           "",
		filepath.Join(state, "pg", "postgresql.conf"): "work_mem = 64MB\ninclude '" + data + "/mine.conf'\nprimary_conninfo = 'host=pg1 password=hunter2'\n",
		filepath.Join(data, "mine.conf"):              "archive_command = 'push --key hunter2'\napp.token = hunter2\nssl_passphrase_command = 'echo hunter2'\nsyslog_ident = hunter2\n",
		filepath.Join(data, "postgresql.auto.conf"):   "restore_command = 'pull --key hunter2'\nlog_line_prefix = 'hunter2'\n",
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ln, err := api.ListenSocket(filepath.Join(state, "run"), -1, -1)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var doc any = doctor.Inspect(doctor.DataLocation{DataDir: data, StateDir: state})
		if r.URL.Path == status.PathStatus {
			d := status.Doc{Cluster: "1", Node: "a", Primary: "a", Members: []status.Member{{Name: "a", Said: "CREATE ROLE app PASSWORD 'hunter2'"}}}
			failed := cluster.NewProblem(cluster.ProblemTaskFailed, cluster.SeverityError, `the first initialisation failed: FATAL: there is no key "hunter2"`, "")
			failed.Node = "a"
			d.SetProblems(cluster.Problems{failed})
			d.Members[0].Config = &status.MemberConfig{Version: 1, Held: []string{"huge_pages"}, HeldWhy: secret, Refused: secret, Invalid: secret}
			d.Config = &status.Config{Version: 1, Differences: []status.Difference{
				{Name: "app.pin", Values: map[string]string{"a": cluster.HiddenValue + secret, "b": secret}},
				{Name: "jit", Values: map[string]string{"a": "off", "b": ""}},
			}}
			doc = d
		}
		_ = json.NewEncoder(w).Encode(doc)
	})}
	go s.Serve(ln)
	defer s.Close()
	env := []string{"PGQUORUM_PEERS=a,b", "PGQUORUM_LEASE=3s", "PGQUORUM_STATE_DIR=" + state, "PGDATA=" + data, "PG_VERSION=18.1"}
	for _, name := range []string{
		"POSTGRES_PASSWORD", "PGQUORUM_SECRET", "PGQUORUM_SECRET_ALSO", "PGQUORUM_GATEWAY_KEY", "PGQUORUM_API_TOKEN", "PGQUORUM_PRESTART", "POSTGRES_INITDB_ARGS",
		"POSTGRES_PASSWORD_FILE", "PGQUORUM_SECRET_FILE", "PGQUORUM_UNKNOWN", "PGPASSWORD", "AWS_SECRET_ACCESS_KEY",
	} {
		env = append(env, name+"="+secret)
	}
	report := func(wants ...string) {
		t.Helper()
		var b bytes.Buffer
		if code := run(t.Context(), []string{"report"}, env, strings.NewReader(""), &b, &b); code != exitOK || strings.Contains(b.String(), secret) {
			t.Errorf("code %d, or the secret is there:\n%s", code, &b)
		}
		var j bytes.Buffer
		code := run(t.Context(), []string{"report", "--json"}, env, strings.NewReader(""), &j, &j)
		if text := j.String(); code != exitOK || strings.Contains(text, secret) || strings.Contains(text, "sha256:") || !strings.Contains(text, "work_mem = 64MB") {
			t.Errorf("--json: code %d, or the secret or its hash is there:\n%s", code, text)
		}
		for _, want := range wants {
			if !strings.Contains(b.String(), want) {
				t.Errorf("there is no %q:\n%s", want, &b)
			}
		}
	}
	common := []string{"archive_command = (set", "work_mem = 64MB", "PGQUORUM_PEERS=a,b", "PGQUORUM_LEASE=3s", "PGQUORUM_SECRET=***", "postgres 18.1"}
	report(append(common, "the first initialisation failed", "huge_pages", "jit differs: off on a; not set on b", "hidden value 2 on b")...)
	s.Close()
	report(append(common, "nothing is listening")...)
}
