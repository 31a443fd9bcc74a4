// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package nomad

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// TestTasks runs the job's tasks with the job's capabilities, limits, secrets and volumes. They form a cluster, pass
// their check and take a backup. The primary's task is replaced, and the gateway is stopped under a query.
func TestTasks(t *testing.T) {
	job := readSpec(t, jobFile, "")
	machines := strings.Split(job.block("locals").text("nodes"), ",")
	s := newSite(t, machines)
	nodes := map[string]allocation{}
	for _, m := range machines {
		s.createVolume(m)
		nodes[m] = s.place("pg", m)
	}
	first, other := machines[0], nodes[machines[1]]
	gateway := s.place("db", first)
	s.waitOutput("redundant yes", other.id, "pgquorum", "status")

	group := job.block("job").block("group", "pg")
	check := group.block("service").block("check")
	port := group.block("network").block("port", check.text("port")).text("static")
	for _, m := range machines {
		s.wait(func() error { return get("http://" + s.addresses[m] + ":" + port + check.text("path")) })
	}

	psql := func(sql string) []string {
		return []string{"-e", "PGPASSWORD=" + s.variables["password"], gateway.id, "psql", "-XAth", "localhost", "-U", "postgres", "-c", sql}
	}
	s.waitOutput("routed to", gateway.id, "pgquorum", "health", "--ready")
	s.docker(append([]string{"exec"}, psql("CREATE TABLE notes AS SELECT 'kept' AS note")...)...)
	s.waitOutput("db-"+first, other.id, "pgquorum", "status")

	s.docker("exec", other.id, "pgquorum", "backup", "--wait")
	s.waitOutput(`"encrypted": "yes"`, other.id, "pgquorum", "status", "--json")

	address := s.docker(append([]string{"exec"}, psql("SELECT host(inet_server_addr())")...)...)
	var primary string
	for m, a := range s.addresses {
		if a == address {
			primary = m
		}
	}
	if primary == "" {
		t.Fatalf("no machine has the primary's address %s", address)
	}
	s.stop(nodes[primary])
	next := s.place("pg", primary)
	s.waitOutput("redundant yes", next.id, "pgquorum", "status")
	s.waitOutput("kept", psql("TABLE notes")...)

	const query = "SELECT pg_sleep(600)"
	s.docker(append([]string{"exec", "-d"}, psql(query)...)...)
	s.waitOutput("active", psql("SELECT state FROM pg_stat_activity WHERE query = '"+query+"'")...)
	s.stop(gateway)
}

// get asks as a check of Nomad does.
func get(url string) error {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{}} // without a proxy
	res, err := client.Get(url)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", url, res.Status)
	}
	return nil
}

// waitOutput waits until `docker exec` with these arguments prints want.
func (s *site) waitOutput(want string, args ...string) {
	s.t.Helper()
	s.wait(func() error {
		out, err := docker(append([]string{"exec"}, args...)...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("want %q in\n%s", want, out)
		}
		return err
	})
}

func (s *site) wait(condition func() error) {
	s.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(250 * time.Millisecond) {
		err := condition()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			s.t.Fatal(err)
		}
	}
}
