// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/command"
)

// TestCompletion has real shells complete what is typed. The words come from the commands themselves.
func TestCompletion(t *testing.T) {
	complete := func(ctx context.Context, c Call) int {
		return c.complete(ctx, []command.Spec{command.Named("status"), command.Named("switchover"), command.Named("member add"), command.Named("run")})
	}
	env := node(t, answer(http.StatusOK, docs()["healthy"]))
	for typed, want := range map[string]string{
		"":                  "member run status switchover",
		"s":                 "status switchover",
		"member ":           "add",
		"switchover ":       "pg1 pg2 pg3",
		"switchover --":     "--at --cancel --drain --may-lose-slots --may-lose-unlogged --may-pause --timeout",
		"status --":         "--every --json --timeout --verbose --wait --watch",
		"status ":           "",
		"run ":              "",
		"nonsense ":         "",
		"switchover pg2 --": "--at --cancel --drain --may-lose-slots --may-lose-unlogged --may-pause --timeout",
	} {
		c, out := call(env, append([]string{"words"}, strings.Split(typed, " ")...)...)
		if code := complete(t.Context(), c); code != exitOK || strings.Join(strings.Fields(out.String()), " ") != want {
			t.Errorf("%q: code %d: %q, want %q", typed, code, out, want)
		}
	}
	for shell, ask := range map[string]string{
		"bash": `COMP_WORDS=(pgquorum member ad); COMP_CWORD=2; _pgquorum; echo "${COMPREPLY[@]}"`,
		"zsh":  `words=(pgquorum member ad); CURRENT=3; compadd() { shift; echo "$@"; }; _pgquorum`,
	} {
		path, err := exec.LookPath(shell)
		if errors.Is(err, exec.ErrNotFound) {
			t.Logf("%s is not tried: this machine has none", shell)
			continue
		}
		c, script := call(env, shell)
		complete(t.Context(), c)
		stub := `pgquorum() { echo "[$*]"; }; compdef() { :; }; `
		cmd := exec.Command(path, "-c", stub+script.String()+ask)
		cmd.Env = os.Environ()
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != "[completion words member ad]\n" {
			t.Errorf("%s: %v: %s", shell, err, out)
		}
	}
}
