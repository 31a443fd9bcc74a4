// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package nomad

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

// Defaults of Nomad and its Docker driver.
const (
	defaultKillTimeout = "5s"
	defaultVolumeMode  = "0700"
	allowedCaps        = "audit_write chown dac_override fowner fsetid kill mknod net_bind_service setfcap setgid setpcap setuid sys_chroot"
)

// site starts the job's tasks as Nomad's Docker driver would. A machine is a container that only holds a hostname and an
// address; a task with host networking joins it.
type site struct {
	t         *testing.T
	name      string // of the network, and the prefix of containers and volumes
	image     string
	addresses map[string]string // of the machines
	variables map[string]string // of `nomad var put`
}

func newSite(t *testing.T, machines []string) *site {
	s := &site{
		t: t, name: "e2e-nomad-" + strings.ToLower(rand.Text()[:6]), image: cmp.Or(os.Getenv("PGQUORUM_IMAGE"), "pgquorum:18"),
		addresses: map[string]string{}, variables: map[string]string{},
	}
	for _, name := range []string{"password", "secret", "gateway_key", "s3_secret"} {
		s.variables[name] = rand.Text() + rand.Text()
	}
	key, err := age.GenerateX25519Identity()
	s.must(err)
	s.variables["backup_key"] = key.String()
	s.docker("run", "--rm", "--network", "none", "-v", s.name+":/backup", "--entrypoint", "chown", s.image, "postgres", "/backup")
	t.Cleanup(func() { s.docker("volume", "rm", s.name) })
	s.docker("network", "create", s.name)
	t.Cleanup(func() { s.docker("network", "rm", s.name) })
	for _, m := range machines {
		id := s.start("--name", s.name+"-"+m, "--hostname", m, "--network", s.name, "--entrypoint", "sleep", s.image, "infinity")
		s.addresses[m] = s.docker("inspect", "-f", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", id)
	}
	return s
}

func docker(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("docker %q: %w: %s%s", args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *site) docker(args ...string) string {
	s.t.Helper()
	out, err := docker(args...)
	s.must(err)
	return out
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// start runs a container until the end of the test.
func (s *site) start(args ...string) string {
	s.t.Helper()
	id := s.docker(append([]string{"run", "-d", "--label", "io.pgquorum.e2e"}, args...)...)
	s.t.Cleanup(func() {
		if s.t.Failed() {
			log, _ := exec.Command("docker", "logs", id).CombinedOutput()
			s.t.Logf("log of %s:\n%s", id, log)
		}
		s.docker("rm", "-fv", id)
	})
	return id
}

// createVolume does what the plugin mkdir does on a machine: an empty directory of root.
func (s *site) createVolume(machine string) {
	volume, mode := readSpec(s.t, volumeFile, machine), defaultVolumeMode
	for _, p := range volume.blocks("parameters") {
		mode = cmp.Or(p.text("mode"), mode)
	}
	name := s.volume(machine, volume.text("name"))
	s.docker("volume", "create", name)
	s.t.Cleanup(func() { s.docker("volume", "rm", name) })
	s.docker("run", "--rm", "--network", "none", "-v", name+":/v", "--entrypoint", "sh", s.image, "-c", "chown 0:0 /v && chmod "+mode+" /v")
}

func (s *site) volume(machine, name string) string { return s.name + "-" + machine + "-" + name }

// allocation is the running task of a group.
type allocation struct {
	id   string
	task spec
}

// place starts the task of a group on a machine.
func (s *site) place(groupName, machine string) allocation {
	group := readSpec(s.t, jobFile, machine).block("job").block("group", groupName)
	task := group.block("task")
	config := task.block("config")
	args := []string{"--memory", task.block("resources").text("memory") + "m", "-v", s.renderSecrets(task) + ":" + secretsDir}
	for name := range config.body.Attributes {
		args = append(args, s.flags(config, name, machine)...)
	}
	if config.text("network_mode") == "" {
		args = append(args, "--network", s.name)
	}
	for name := range task.block("env").body.Attributes {
		value := task.block("env").text(name)
		if name == "PGQUORUM_BACKUP" { // a shared volume stands in for the bucket
			args, value = append(args, "-v", s.name+":/backup"), "file:///backup"
		}
		args = append(args, "-e", name+"="+value)
	}
	for _, mount := range task.blocks("volume_mount") {
		source := s.volume(machine, group.block("volume", mount.text("volume")).text("source"))
		args = append(args, "-v", source+":"+mount.text("destination")+":nocopy") // like a bind mount, it keeps its owner and mode
	}
	return allocation{s.start(slices.Concat(args, []string{s.image}, config.list("command"), config.list("args"))...), task}
}

// flags translates one attribute of the driver's configuration.
func (s *site) flags(config spec, name, machine string) (flags []string) {
	switch name {
	case "image", "command", "args", "ports": // clients reach the container's own address
	case "cap_add", "cap_drop", "hostname", "shm_size":
		for _, value := range config.list(name) {
			if name == "cap_add" && !slices.Contains(strings.Fields(allowedCaps), value) {
				s.t.Fatalf("Nomad does not allow the capability %s by default", value)
			}
			flags = append(flags, "--"+strings.ReplaceAll(name, "_", "-"), value)
		}
	case "network_mode":
		if mode := config.text(name); mode != "host" {
			s.t.Fatalf("the test knows no network_mode %s", mode)
		}
		return []string{"--network", "container:" + s.name + "-" + machine}
	case "extra_hosts": // a container that joins another's network takes no --add-host
		hosts, file := "127.0.0.1 localhost\n", filepath.Join(s.t.TempDir(), "hosts")
		for _, entry := range config.list(name) {
			host, _, _ := strings.Cut(entry, ":")
			hosts += s.addresses[host] + " " + host + "\n"
		}
		s.writeFile(file, hosts, 0o644)
		return []string{"-v", file + ":/etc/hosts:ro"}
	default:
		s.t.Fatalf("the test does not know what %s asks of Docker", name)
	}
	return flags
}

var variableTemplate = regexp.MustCompile(`^\{\{ with nomadVar "nomad/jobs/pgquorum" \}\}\{\{ \.(\w+) \}\}\{\{ end \}\}$`)

// renderSecrets writes the task's templates, and returns their directory.
func (s *site) renderSecrets(task spec) string {
	dir := s.t.TempDir()
	for _, template := range task.blocks("template") {
		found := variableTemplate.FindStringSubmatch(template.text("data"))
		name, secret := strings.CutPrefix(template.text("destination"), "secrets/")
		if found == nil || !secret {
			s.t.Fatalf("%s: the test cannot render this template", template.body.SrcRange)
		}
		mode, err := strconv.ParseUint(template.text("perms"), 8, 32)
		s.must(err)
		s.writeFile(filepath.Join(dir, name), s.variables[found[1]], fs.FileMode(mode))
	}
	return dir
}

func (s *site) writeFile(path, text string, mode fs.FileMode) {
	s.must(os.WriteFile(path, []byte(text), mode))
	s.must(os.Chmod(path, mode)) // whatever the umask
}

// stop ends a task as Nomad does, and fails the test unless it exits by itself within its kill_timeout.
func (s *site) stop(a allocation) {
	s.t.Helper()
	timeout, err := time.ParseDuration(cmp.Or(a.task.text("kill_timeout"), defaultKillTimeout))
	s.must(err)
	s.docker("stop", "-t", fmt.Sprint(timeout.Seconds()), a.id)
	if code := s.docker("inspect", "-f", "{{.State.ExitCode}}", a.id); code != "0" {
		s.t.Errorf("the task exits with %s at a kill_timeout of %s", code, timeout)
	}
}
