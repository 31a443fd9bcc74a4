// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strings"
	"testing"
)

func TestVerifier(t *testing.T) {
	v := scramVerifier("secret")
	if !strings.HasPrefix(v, "SCRAM-SHA-256$1:") || !verifierMatches(v, "secret") || verifierMatches(v, "Secret") || verifierMatches("md5x", "secret") {
		t.Errorf("verifier %s", v)
	}
}
