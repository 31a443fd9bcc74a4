// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"testing"
)

func TestAdmittedNetworks(t *testing.T) {
	cfg := Config{Admit: List{"192.0.2.7", "192.0.2.7/24", "2001:db8::1"}}
	if got := fmt.Sprint(cfg.AdmittedNetworks()); got != "[192.0.2.7/32 192.0.2.0/24 2001:db8::1/128]" {
		t.Errorf("the networks are %s", got)
	}
	for _, text := range []string{"", "all", "db.example.com", "192.0.2.0/33", "::ffff:192.0.2.7", "192.0.2.7:5432"} {
		if network, isValid := parseNetwork(text); isValid {
			t.Errorf("%q is taken for %s", text, network)
		}
	}
}
