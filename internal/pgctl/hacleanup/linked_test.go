// SPDX-License-Identifier: Apache-2.0

package hacleanup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestLinkedSettingsStay: after a restore, the node's own link is among the data. It is neither replaced nor written through.
func TestLinkedSettingsStay(t *testing.T) {
	const text = "ssl = on\nssl_cert_file = '/gone/server.crt'\n"
	data, file := t.TempDir(), filepath.Join(t.TempDir(), "shared.conf")
	link := filepath.Join(data, mainFile)
	if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	did, err := Clear(data)
	if said := strings.Join(did, "\n"); err != nil || !strings.Contains(said, "Change it yourself") {
		t.Errorf("%s, %v", said, err)
	}
	target, _ := os.Readlink(link)
	if got, _ := os.ReadFile(file); target != file || string(got) != text {
		t.Errorf("the link leads to %q, and the file has %q", target, got)
	}
}
