// SPDX-License-Identifier: Apache-2.0

package config

import (
	"flag"
	"os"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write generated files again")

func TestDocs(t *testing.T) {
	const path = "../docs/reference/configuration.md"
	if *rewrite {
		if err := os.WriteFile(path, []byte(Docs()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != Docs() {
		t.Errorf("%s is out of date (%v): go test ./config -run TestDocs -rewrite", path, err)
	}
}
