// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestReplicationRoleBehindGateway: the password that works from a member's address does not work through a gateway at
// that address, and other roles log in as before (PROTOCOL 12.1.d).
func TestReplicationRoleBehindGateway(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	t.Run("kept", func(t *testing.T) {
		checkReplicationRole(t, map[string]string{"PGQUORUM_GATEWAY_HBA": "on"}, "sslmode=require sslnegotiation=direct")
	})
	t.Run("relayed", func(t *testing.T) {
		checkReplicationRole(t, map[string]string{"PGQUORUM_GATEWAY_KEEP": "off", "PGQUORUM_REPLICATION_TLS": "off"}, "sslmode=disable")
	})
}

func checkReplicationRole(t *testing.T, env map[string]string, otherEncryption string) {
	env["PGQUORUM_GATEWAY_PORT"] = "6432"
	tc := harness.StartIdleCluster(t, harness.Options{Env: env, Args: []string{"-c", "update_process_title=off", "-c", "cluster_name=shop"}})
	primary := tc.PrimaryNode()
	via := tc.OtherNode(primary)
	password, err := tc.Password()
	tc.Must(err)
	superuser := "user=postgres password=" + password
	role := "user=pgquorum " + tc.MustExec(via, "grep ^password= /var/lib/postgresql/pgquorum/pg/service.conf")
	expect := func(want, host, port, login, options string) {
		t.Helper()
		out := tc.MustExec(via, fmt.Sprintf(`psql -XAtqw 'host=%s port=%s dbname=postgres %s %s' -c '\echo admitted' 2>&1 || echo denied`, host, port, login, options))
		if !strings.HasSuffix(out, want) {
			t.Errorf("%s at %s:%s with %s: %s, want %s", strings.Fields(login)[0], host, port, options, out, want)
		}
	}
	for _, options := range []string{"sslmode=require", "sslmode=require replication=true", otherEncryption} {
		expect("admitted", primary, "5432", role, options)
		for _, port := range []string{"6432", "6433", "6434"} {
			expect("denied", via, port, role, options)
			expect("admitted", via, port, superuser, options+" replication=false")
		}
	}
	tc.CheckLogged(via, "replication role cannot log in through a gateway")

	pid, err := tc.ContainerOf(via).Init()
	tc.Must(err)
	_, err = docker.Run(tc.Ctx, nil, "nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", pid), "sh", "-c",
		"iptables -w -t nat -A POSTROUTING -p tcp --syn --dport 5432 -j MASQUERADE --to-ports 20000-20999")
	tc.Must(err)
	if got, err := queryViaNodeGateway(tc.Ctx, tc, via, via, "6434", "select inet_client_port() / 1000"); got != "20" {
		t.Fatalf("behind a NAT, the source port begins with %q (%v)", got, err)
	}
	expect("denied", via, "6434", role, "sslmode=require")
	expect("admitted", primary, "5432", role, "sslmode=require")
	tc.MustExec(via, fmt.Sprintf("echo 'select 1' | pgbench -n -C -c 20 -j 20 -t 5 -f - 'host=%s port=6434 %s'", via, superuser))
}
