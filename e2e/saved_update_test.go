// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/internal/e2e/release"
)

// TestSavedSecretsUpdate: to 0.1.0 a carriage return or quotes are a part of a secret. Such a cluster is updated node by node, one of
// them with an empty volume, beside gateways of both versions. At the end a node with the clean secrets belongs to it too.
func TestSavedSecretsUpdate(t *testing.T) {
	onlyVariants(t)
	old, h := releasedImage(t, release.V010), newByHand(t)
	const peers = "PGQUORUM_PEERS=pg1,pg2,pg3"
	secret, key := "\ufeff"+aSecret+"\r\n", `"`+savedKey+`"`
	volumes := map[string]string{"pg1": volume(t), "pg2": volume(t), "pg3": volume(t)}
	run := func(host, image string) {
		if c, runs := h.nodes[host]; runs {
			if _, err := c.Stop(deadline(t, 2*time.Minute), time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		h.nodes[host] = h.run(host, docker.Options{
			Image: image, Env: []string{peers, "PGQUORUM_GATEWAY_KEY=" + key, "PGQUORUM_GATEWAY_PORT=6432", "POSTGRES_PASSWORD=pw"},
			Flags: []string{"-v", volumes[host] + ":/var/lib/postgresql"},
		}, map[string]string{"PGQUORUM_SECRET_FILE": secret})
	}
	for host := range volumes {
		run(host, old)
	}
	for host, image := range map[string]string{"old": old, "new": image()} {
		h.run(host, docker.Options{
			Image: image, Env: []string{peers, "PGQUORUM_GATEWAY_KEY=" + key}, Flags: []string{"--tmpfs", "/var/lib/postgresql"}, Args: []string{"pgquorum", "gateway"},
		}, nil)
	}
	serves := func() {
		h.whole()
		for _, to := range []string{"host=old", "host=new", "host=pg1 port=6432"} {
			h.says(h.nodes["pg2"], "t", "psql", to+" user=postgres password=pw", "-Atc", "select not pg_is_in_recovery()")
		}
	}
	serves()
	volumes["pg1"] = volume(t)
	for _, host := range []string{"pg1", "pg2", "pg3"} {
		run(host, image())
		serves()
	}
	secret = aSecret
	run("pg2", image())
	serves()
}
