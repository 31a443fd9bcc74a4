// SPDX-License-Identifier: Apache-2.0

package shellword

import (
	"os/exec"
	"testing"
)

func TestShellReadsOneArgument(t *testing.T) {
	for _, text := range []string{"", "a b", "it's", `"\`, "$HOME", "~", "*", "a\nb\n", "a;b", "#", "é", "a=b"} {
		out, err := exec.Command("sh", "-c", "printf '<%s>' first "+Quote(text)).Output()
		if want := "<first><" + text + ">"; err != nil || string(out) != want {
			t.Errorf("%q, %v; want %q", out, err, want)
		}
	}
}

func TestPlainWordHasNoQuotes(t *testing.T) {
	const target = "shop-18@2027-01-01T18:00:00.5+02:00"
	if got := Quote(target); got != target {
		t.Error(got)
	}
}
