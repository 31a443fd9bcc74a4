// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"net"
	"os/exec"
	"strings"
	"testing"
)

// fakeMachines replaces the script's functions that reach Docker or another machine. The file primary has the primary's name. A
// primary that stops chooses the worst successor, $unlucky.
const fakeMachines = `
work=. own=. limit=1 here=db1 first=db1 pg=pg db=db state=. heirs='' restart_gateways=''
check_all() { :; }
on() (node=$1 && shift && "$@" </dev/null)
on_former() { shift && on "$@"; }
to_the_end() { "$@"; }
fact() {
	case $2 in
		state) if is_newcomer "$1"; then echo absent; else echo up; fi ;;
		postgres) [ "$1" = "${witness:-}" ] || echo 7433 ;;
	esac
}
is_newcomer() { [ "$1" = "$newcomer" ]; }
status_has() { [ "$(cat primary)" = "$2" ]; }
is_paused() { [ -n "${paused:-}" ]; }
move() { echo "$1" >primary && echo "to-$1" >>log; }
ask() { [ "$2" != switchover ] || { [ "$3" != "${refuses:-}" ] && move "$3"; }; }
stop() { if status_has primary "$node" && ! is_paused; then move "$unlucky"; fi; }
start_node() { stop && echo "start-$node" >>log; }
retire() { stop && echo "retire-$node" >>log; }
find_drift() { [ -n "${drift_found:-}" ] && echo "$drift_found"; }
has_gateway() { false; }
rejects_files() { false; }
for name in admit dismiss note_deployed running begin_trial start_starter end_trial await_node await_redundancy; do eval "$name() { :; }"; done
`

// TestDeployOrder: the primary moves at most once, and not to a machine that the run has added.
func TestDeployOrder(t *testing.T) {
	const replaced = "nodes='db1 db2 db3' newcomer=db3 unlucky=db3"
	for name, c := range map[string]struct{ primary, predecessors, variables, want string }{
		"an update":                     {"db2", "", "nodes='db1 db2 db3' newcomer='' unlucky=db3", "start-db3 start-db1 to-db3 start-db2"},
		"a lost machine":                {"db2", "", replaced + " drift_found=addresses", "start-db3"},
		"with an update":                {"db1", "", replaced, "start-db3 start-db2 to-db2 start-db1"},
		"while failover is paused":      {"db1", "", replaced + " paused=yes", "start-db3 start-db2 start-db1"},
		"beside a witness":              {"db1", "", replaced + " witness=db2", "start-db3 start-db2 to-db3 start-db1"},
		"a standby's machine":           {"db2", "db3 10.0.0.3\n", replaced, "retire-db3 start-db3 start-db1 to-db1 start-db2"},
		"the primary's machine":         {"db3", "db3 10.0.0.3\n", replaced + " drift_found=addresses", "to-db1 retire-db3 start-db3"},
		"the primary's, with an update": {"db3", "db3 10.0.0.3\n", replaced, "start-db2 start-db1 to-db1 retire-db3 start-db3"},
		"the first heir refuses":        {"db3", "db3 10.0.0.3\n", replaced + " drift_found=addresses refuses=db1", "to-db2 retire-db3 start-db3"},
	} {
		script := strings.TrimSuffix(projectDeployScript, "main \"$@\"\n") + fakeMachines + c.variables + `
			echo "$1" >primary; printf %s "$2" >predecessors
			deploy >&2; cat log`
		shell := exec.CommandContext(t.Context(), "sh", "-s", "--", c.primary, c.predecessors)
		var said strings.Builder
		shell.Dir, shell.Stdin, shell.Stderr = t.TempDir(), strings.NewReader(script), &said
		log, err := shell.Output()
		if got := strings.Join(strings.Fields(string(log)), " "); err != nil || got != c.want {
			t.Errorf("%s: got %q (%v), want %q\n%s", name, got, err, c.want, said.String())
		}
	}
}

// TestDeployNeedsDockerSocket: a machine on which the starter could not run is refused among the checks.
func TestDeployNeedsDockerSocket(t *testing.T) {
	t.Chdir(t.TempDir()) // the whole path may be too long for a socket
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", "present")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for path, want := range map[string]string{"present": "", "absent": "db2: Docker has no socket at absent, where the service db-starter needs it."} {
		shell := exec.CommandContext(t.Context(), "sh", "-s", "--", path)
		shell.Stdin = strings.NewReader(strings.TrimSuffix(projectDeployScript, "main \"$@\"\n") + `node=db2 starter=db-starter; check_socket "$1"`)
		said, err := shell.CombinedOutput()
		if got, _, _ := strings.Cut(string(said), "\n"); got != want || (err == nil) != (want == "") {
			t.Errorf("%s: got %q (%v), want %q", path, said, err, want)
		}
	}
}
