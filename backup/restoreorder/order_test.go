// SPDX-License-Identifier: Apache-2.0

package restoreorder

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOrder(t *testing.T) {
	o := Order(filepath.Join(t.TempDir(), "order"))
	expect := func(o Order, want, wantErr string) {
		t.Helper()
		got, err := o.Target()
		if got != want || (err == nil) != (wantErr == "") || (err != nil && !strings.Contains(err.Error(), wantErr)) {
			t.Errorf("%s: %q, %v; want %q, %q", o, got, err, want, wantErr)
		}
	}
	write := func(text string) {
		err := os.WriteFile(string(o), []byte(text), 0o644)
		if err != nil {
			t.Fatal(err)
		}
	}
	expect("", "", "")
	expect(o+"/order", "", "not mounted")
	write("")
	expect(o, "", "must be latest")
	write("\ufeffa-18@latest\r\n")
	expect(o, "a-18@latest", "")
	for range 2 {
		err := o.Complete()
		if err != nil || o.Pending() {
			t.Fatalf("it is still pending: %v", err)
		}
	}
	expect(o, "", "")
}
