// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strings"
	"testing"
)

func TestVerifier(t *testing.T) {
	v := verifier("secret")
	if !strings.HasPrefix(v, "SCRAM-SHA-256$1:") || !verifies(v, "secret") || verifies(v, "Secret") || verifies("md5x", "secret") {
		t.Errorf("verifier %s", v)
	}
}
