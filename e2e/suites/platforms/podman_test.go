// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package platforms

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestPodman follows docs/guides/layouts.md#podman and the guide for one host, on a machine with systemd. The cluster
// returns after a crash of a node and after a reboot.
func TestPodman(t *testing.T) {
	needs.Declare(t, needs.Nightly, needs.Root)
	for _, mode := range []struct{ name, user, setup string }{{"rootful", "root", "podman-root"}, {"rootless", "app", "podman-rootless"}} {
		t.Run(mode.name, func(t *testing.T) {
			m := startPodmanMachine(t, mode.user)
			m.run(manual.Block(t, mode.setup))
			if mode.user != "root" {
				m.checkSharedDirectory()
			}
			for _, provider := range []string{"podman-compose", "docker-compose"} {
				t.Run(provider, func(t *testing.T) {
					m := m
					m.t, m.prelude = t, "mkdir -p "+provider+"; cd "+provider+"; export PODMAN_COMPOSE_PROVIDER="+provider+"\n"
					m.runCluster()
				})
			}
		})
	}
}

// podmanMachine is a container with systemd and Podman, and one of its users.
type podmanMachine struct {
	docker.Container
	t       *testing.T
	user    string
	prelude string // run before every command
}

// startPodmanMachine boots a machine, and gives the user the image under test as pgquorum:18.
func startPodmanMachine(t *testing.T, user string) podmanMachine {
	t.Helper()
	ctx := harness.Deadline(t, 15*time.Minute)
	built, err := docker.Run(ctx, nil, "e2e/podman/image")
	if err != nil {
		t.Fatal(err)
	}
	boot, err := filepath.Abs("e2e/podman/boot")
	if err != nil {
		t.Fatal(err)
	}
	flags := strings.Fields(`--tty --hostname machine --cgroupns private --stop-signal SIGRTMIN+3 --tmpfs /run:exec -v /var/lib/containers -v /home
		--cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add DAC_READ_SEARCH --cap-add SYS_PTRACE --device /dev/net/tun
		--security-opt seccomp=unconfined --security-opt apparmor=unconfined`)
	m := podmanMachine{t: t, user: user, Container: harness.StartContainer(t, docker.Options{
		Image: strings.TrimSpace(built.Stdout), Flags: append(flags, "-v", boot+":/boot/start:ro"), Args: []string{"/boot/start"},
	})}
	t.Cleanup(func() {
		if t.Failed() { // with the containers' logs
			res, _ := m.Exec(context.Background(), "journalctl", "--no-pager", "-n", "300")
			t.Log(res.Stdout)
		}
	})
	m.waitAsRoot("systemctl is-system-running", "running")
	load := `set -o pipefail; docker save "$1" | docker exec -i "$2" runuser -l "$3" -c 'podman load -q && podman untag $(podman images -q) && podman tag $(podman images -q) pgquorum:18'`
	if _, err := docker.Run(ctx, nil, "bash", "-c", load, "bash", harness.Image(), m.ID, user); err != nil {
		t.Fatal(err)
	}
	return m
}

// try runs commands in a login shell of the user, with podman in place of docker.
func (m podmanMachine) try(ctx context.Context, script string) (string, error) {
	script = strings.ReplaceAll(script, "docker ", "podman ")
	res, err := docker.Command(ctx, "exec", m.ID, "runuser", "-l", m.user, "-c", "set -eo pipefail; "+m.prelude+script)
	return res.Stdout, err
}

func (m podmanMachine) run(script string) string {
	m.t.Helper()
	output, err := m.try(harness.Deadline(m.t, harness.HangTimeout), script)
	if err != nil {
		m.t.Fatal(err)
	}
	return output
}

func (m podmanMachine) wait(script, want string, run func(context.Context, string) (string, error)) (output string) {
	m.t.Helper()
	if err := docker.Wait(harness.Deadline(m.t, harness.HangTimeout), script, func(ctx context.Context) (err error) {
		if output, err = run(ctx, script); err == nil && !strings.Contains(output, want) {
			err = fmt.Errorf("want %q in\n%s", want, output)
		}
		return err
	}); err != nil {
		m.t.Fatal(err)
	}
	return output
}

// waitAsRoot logs nobody in, so it starts none of the user's services.
func (m podmanMachine) waitAsRoot(script, want string) {
	m.t.Helper()
	m.wait(script, want, func(ctx context.Context, script string) (string, error) {
		res, err := docker.Command(ctx, "exec", m.ID, "sh", "-c", script)
		return res.Stdout, err
	})
}

// AwaitRedundancy returns the primary.
func (m podmanMachine) waitRedundant() string {
	m.t.Helper()
	status := m.wait(manual.Block(m.t, "one-host-status"), "redundant yes", m.try)
	primary := regexp.MustCompile(`(?m)^primary +(pg\d)`).FindStringSubmatch(status)
	if primary == nil {
		m.t.Fatalf("the status names no primary:\n%s", status)
	}
	return primary[1]
}

func (m podmanMachine) runCluster() {
	t := m.t
	defer m.run(manual.Block(t, "one-host-delete"))
	m.run(manual.Block(t, "one-host-start"))
	primary := m.waitRedundant()
	m.run(manual.Block(t, "one-host-write"))
	read := `export PGPASSWORD=$(cat .secrets/postgres_password)` + "\n" + manual.Block(t, "one-host-read")

	// A crash, unlike `podman kill`, is subject to the restart policy.
	id := strings.TrimSpace(m.run("podman ps -qf label=com.docker.compose.service=" + primary))
	m.waitAsRoot("kill -KILL "+m.run("podman inspect -f '{{.State.Pid}}' "+id), "")
	m.wait("podman inspect -f '{{.RestartCount}} {{.State.Status}}' "+id, "1 running", m.try)
	m.waitRedundant()
	m.wait(read, "still here", m.try)

	m.reboot()
	m.waitAsRoot("echo standbys $(pgrep -cf '^postgres:.* walreceiver')", "standbys 2")
	m.waitRedundant()
	m.wait(read, "still here", m.try)
	m.wait("podman ps -qf health=healthy | wc -l", "4", m.try) // timers of systemd run the checks
}

// reboot shuts the machine down, and starts it again with an empty /run.
func (m podmanMachine) reboot() {
	m.t.Helper()
	ctx := harness.Deadline(m.t, 5*time.Minute)
	if code, err := m.Stop(ctx, 3*time.Minute); err != nil || code == 137 {
		m.t.Fatalf("the machine does not shut down: exit code %d, %v", code, err)
	}
	if err := m.Restart(ctx); err != nil {
		m.t.Fatal(err)
	}
}

// checkSharedDirectory: PostgreSQL's user can write to a directory of the host only after the manual's command.
func (m podmanMachine) checkSharedDirectory() {
	m.t.Helper()
	const write = "podman run --rm --network none -u postgres -v /mnt/share:/backup --entrypoint touch pgquorum:18 /backup/file"
	m.run(`sudo install -d -o "$USER" -g "$USER" /mnt/share`)
	if _, err := m.try(harness.Deadline(m.t, harness.HangTimeout), write); err == nil || !strings.Contains(err.Error(), "Permission denied") {
		m.t.Fatalf("before the chown: %v", err)
	}
	m.run(manual.Block(m.t, "podman-chown"))
	m.run(write)
}
