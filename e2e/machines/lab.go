// SPDX-License-Identifier: Apache-2.0

package machines

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Switch names the bridge's own network namespace, from which a client reaches all machines.
const Switch = "switch"

// Options of a lab.
type Options struct {
	Name   string   // prefix of its cgroups; concurrent labs need different names
	Dir    string   // for the disks, on a file system that supports overlay2. Existing content is deleted
	Names  []string // hostnames: the first machine gets the address 10.0.0.1, the next one 10.0.0.2
	Images []string // of this box's Docker, which every new disk has
	// System is what images/machine prints. The machines then run its Docker instead of this box's, and an sshd.
	System string
}

// Lab is a switch and the machines at it.
type Lab struct {
	opt  Options
	hub  *exec.Cmd // holds the network of the switch
	mu   sync.Mutex
	runs map[string]*exec.Cmd // PID 1 of every machine that is on
	at   map[string]string    // the addresses
}

// New starts the machines. It needs root, iproute2 and Docker's own programs.
func New(ctx context.Context, opt Options) (*Lab, error) {
	l := &Lab{opt: opt, runs: map[string]*exec.Cmd{}, at: map[string]string{Switch: "10.0.0.254"}}
	for i, m := range opt.Names {
		l.at[m] = fmt.Sprintf("10.0.0.%d", i+1)
	}
	if err := os.RemoveAll(opt.Dir); err != nil {
		return nil, fmt.Errorf("remove old disks: %w", err)
	}
	l.hub = exec.Command("sleep", "infinity")
	l.hub.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL, Setsid: true}
	if err := l.hub.Start(); err != nil {
		return nil, fmt.Errorf("start a switch, as root: %w", err)
	}
	err := l.runInNetwork(ctx, Switch, "ip link set lo up; ip link add br0 type bridge; ip addr add 10.0.0.254/24 dev br0; ip link set br0 up")
	if err == nil {
		err = l.loadImages(ctx)
	}
	for _, m := range opt.Names {
		if err == nil {
			err = l.Boot(ctx, m)
		}
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// loadImages loads the images into the first machine, and keeps a copy for new disks. The copies are hard links: Docker
// replaces these files and never writes to them.
func (l *Lab) loadImages(ctx context.Context) error {
	first := l.opt.Names[0]
	if err := l.Boot(ctx, first); err != nil || len(l.opt.Images) == 0 {
		return err
	}
	load := "docker save " + strings.Join(l.opt.Images, " ") + " | DOCKER_HOST=" + l.Socket(first) + " docker load -q"
	if _, err := docker.Run(ctx, nil, "bash", "-ec", "set -o pipefail; "+load); err != nil {
		return err
	}
	if err := os.Mkdir(l.path("images"), 0o711); err != nil {
		return fmt.Errorf("keep the images: %w", err)
	}
	_, err := docker.Run(ctx, nil, "cp", "-al", l.path(first, "docker", "image"), l.path(first, "docker", "overlay2"), l.path("images"))
	return err
}

func (l *Lab) path(parts ...string) string {
	return filepath.Join(append([]string{l.opt.Dir}, parts...)...)
}

// Address is where a machine is in the network.
func (l *Lab) Address(machine string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.at[machine]
}

// pid is PID 1 of a machine, or the process that holds the network of the switch; 0: the machine is off.
func (l *Lab) pid(machine string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch c := l.runs[machine]; {
	case machine == Switch:
		return l.hub.Process.Pid
	case c == nil:
		return 0
	default:
		return c.Process.Pid
	}
}

// runInNetwork runs a shell command of this box in a machine's network namespace.
func (l *Lab) runInNetwork(ctx context.Context, machine, line string) error {
	_, err := docker.Run(ctx, nil, "nsenter", "-t", strconv.Itoa(l.pid(machine)), "-n", "sh", "-ec", line)
	return err
}

// Run runs a command on a machine.
func (l *Lab) Run(ctx context.Context, machine string, args ...string) (docker.Result, error) {
	line := append(l.Enter(machine), args...)
	return docker.Run(ctx, nil, line[0], line[1:]...)
}

// Enter returns the words that make the command after them run on a machine, until its next boot.
func (l *Lab) Enter(machine string) []string {
	return []string{"nsenter", "-t", strconv.Itoa(l.pid(machine)), "-m", "-u", "-i", "-n", "-p", "--"}
}

// Socket is where a machine's Docker listens, as DOCKER_HOST has it.
func (l *Lab) Socket(machine string) string { return "unix://" + l.path(machine, "docker.sock") }

// Docker is the environment with which the Docker clients of this box reach a machine's Docker.
func (l *Lab) Docker(machine string) []string { return []string{"DOCKER_HOST=" + l.Socket(machine)} }

// bootScript is a machine's PID 1. Private mounts of /run and /etc/docker isolate Docker's default paths. It waits for
// a line on stdin, which is sent once the network is up.
const bootScript = `
mount --make-rprivate /
mount -t proc proc /proc
hostname "$1"
mount -t tmpfs tmpfs /run
if [ -n "$4" ]; then` + systemScript + `fi
mount --bind "$2/etc" /etc/docker
mount --bind "$2/docker" /var/lib/docker
read -r _
PATH="$PATH:/usr/libexec/docker" # where Docker's own packages have docker-init
exec docker-init -- dockerd --cgroup-parent="$3" --host "unix://$2/docker.sock"`

// Boot switches a machine on and waits for its Docker. A machine that is on stays as it is.
func (l *Lab) Boot(ctx context.Context, machine string) error { return l.boot(ctx, machine, true) }

// BootWithoutAddress is Boot for a machine whose address comes from a VPN that is not up yet. GiveAddress follows.
func (l *Lab) BootWithoutAddress(ctx context.Context, machine string) error {
	return l.boot(ctx, machine, false)
}

// GiveAddress gives a machine its address in the lab's network.
func (l *Lab) GiveAddress(ctx context.Context, machine string) error {
	return l.runInNetwork(ctx, machine, "ip addr add "+l.Address(machine)+"/24 dev eth0")
}

func (l *Lab) boot(ctx context.Context, machine string, withAddress bool) error {
	if l.pid(machine) != 0 {
		return nil
	}
	if err := l.ensureDisk(ctx, machine); err != nil {
		return err
	}
	log, err := os.OpenFile(l.path(machine, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("boot %s: %w", machine, err)
	}
	defer log.Close()
	c := exec.Command("sh", "-ec", bootScript, "sh", machine, l.path(machine), l.cgroup(machine), l.opt.System)
	c.Stdout, c.Stderr = log, log
	const apart = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: apart, Pdeathsig: syscall.SIGKILL, Setsid: true}
	ready, err := c.StdinPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return fmt.Errorf("boot %s, as root: %w", machine, err)
	}
	l.mu.Lock()
	l.runs[machine] = c
	l.mu.Unlock()
	err = l.runInNetwork(ctx, Switch, fmt.Sprintf("ip link add %s type veth peer name eth0 netns %d; ip link set %[1]s master br0 up", machine, c.Process.Pid))
	if err == nil {
		at := l.Address(machine)
		card := net.HardwareAddr(append([]byte{2, 0}, net.ParseIP(at).To4()...)) // the same at each boot, because ARP caches keep it for a minute
		err = l.runInNetwork(ctx, machine, "ip link set lo up; ip link set eth0 address "+card.String()+" up")
	}
	if err == nil && withAddress {
		err = l.GiveAddress(ctx, machine)
	}
	if err == nil {
		_, err = io.WriteString(ready, "\n")
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err = docker.Wait(ctx, "the Docker of "+machine, func(ctx context.Context) error {
		_, err := docker.Run(ctx, l.Docker(machine), "docker", "version")
		return err
	})
	if err != nil {
		return fmt.Errorf("boot %s: %w\n%s", machine, err, l.DockerLog(machine))
	}
	return nil
}

// DockerLog is what a machine's Docker has logged in all its boots, or why that cannot be read.
func (l *Lab) DockerLog(machine string) string {
	text, err := os.ReadFile(l.path(machine, "log"))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// daemonConfig pins the storage layout that loadImages relies on. Newer Docker versions default to another one. A
// registry that Forward has put at the switch needs no TLS.
const daemonConfig = `{"storage-driver": "overlay2", "features": {"containerd-snapshotter": false}, "insecure-registries": ["10.0.0.254/32"]}`

// ensureDisk makes a machine's disk, with the images and nothing else, unless it has one.
func (l *Lab) ensureDisk(ctx context.Context, machine string) error {
	err := os.MkdirAll(l.path(machine, "etc"), 0o755)
	if err == nil {
		err = os.WriteFile(l.path(machine, "etc", "daemon.json"), []byte(daemonConfig), 0o600)
	}
	if err != nil {
		return fmt.Errorf("make the disk of %s: %w", machine, err)
	}
	if _, err := os.Stat(l.path(machine, "docker")); err == nil {
		return nil
	}
	if _, err := os.Stat(l.path("images")); errors.Is(err, fs.ErrNotExist) {
		return os.Mkdir(l.path(machine, "docker"), 0o711)
	}
	_, err = docker.Run(ctx, nil, "cp", "-al", l.path("images"), l.path(machine, "docker"))
	return err
}

// cgroup is the cgroup of a machine's containers.
func (l *Lab) cgroup(machine string) string { return "/" + l.opt.Name + "-" + machine }

// removeCgroup removes a cgroup from the unified hierarchy, or from that of each controller. A search of all cgroups
// would fail whenever another container ends meanwhile.
const removeCgroup = `for root in /sys/fs/cgroup"$1" /sys/fs/cgroup/*"$1"; do
	[ ! -d "$root" ] || find "$root" -depth -type d -exec rmdir {} + || exit
done`

// Close ends everything and deletes the disks.
func (l *Lab) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var errs []error
	for _, m := range l.opt.Names {
		errs = append(errs, l.signalAndWait(m, syscall.SIGKILL))
	}
	_ = l.hub.Process.Kill()
	_ = l.hub.Wait()
	for _, m := range l.opt.Names { // the cgroups are empty, and stay
		_, err := docker.Run(ctx, nil, "sh", "-c", removeCgroup, "sh", l.cgroup(m))
		errs = append(errs, err)
	}
	return errors.Join(append(errs, os.RemoveAll(l.opt.Dir))...)
}

// signalAndWait signals a machine's PID 1, and waits for it. The kernel kills the machine's other processes first.
func (l *Lab) signalAndWait(machine string, signal syscall.Signal) error {
	l.mu.Lock()
	c := l.runs[machine]
	l.mu.Unlock()
	if c == nil {
		return nil
	}
	if err := c.Process.Signal(signal); err != nil {
		return fmt.Errorf("end %s: %w", machine, err)
	}
	_ = c.Wait() // its exit code says nothing
	l.mu.Lock()
	delete(l.runs, machine)
	l.mu.Unlock()
	return nil
}
