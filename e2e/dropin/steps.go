// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Side is one of the two images, with the container in which a scene plays.
type Side struct {
	Image Image
	Setup Setup
	Label string // of everything that is made

	c       docker.Container
	made    []docker.Container
	volumes map[string]string // named volumes, by the directory at which containers have them
	ready   int               // how often a server with the port open was ready in this container
	ended   bool              // what needs a container that runs is not tried any more
}

// Setup is how all containers of a run are started.
type Setup struct {
	Name  string
	User  string // for --user; empty: root
	Flags []string
	From  int // the first major version of which the official image starts so on a new volume
}

// Setups are the ways in which containers are started. The first is the usual one, for which every statement must hold.
var Setups = []Setup{
	{Name: "as root"},
	{Name: "as postgres", User: "postgres"},
	{Name: "as a user without a name", User: "1234:1234", From: 18},
	{Name: "with few capabilities", Flags: minimalCaps},
}

// step does something to a container, and returns what is seen. An error is the harness' own.
type step func(context.Context, *Side) (string, error)

// file is one that a container gets before it starts. A directory's path ends with a slash.
type file struct {
	path string
	mode int64
	text string
}

// container is what `docker run` is told.
type container struct {
	flags          []string
	args           []string
	files          []file
	inheritVolumes bool // with the volumes of the container before

	volume string // a directory where a named volume is, which later containers can have too
}

const (
	ready           = "database system is ready to accept connections"
	stepTimeout     = 3 * time.Minute
	skipped         = "not tried: the container has ended"
	exitDockerError = 125 // the exit code of the docker client when there is no container
)

// launch makes a container with its files and starts it. Attached, it returns when the container has ended.
func (s *Side) launch(ctx context.Context, o container, attached bool) (docker.Result, error) {
	name := "dropin-" + strings.ToLower(rand.Text()[:12])
	line := []string{"--name", name, "--label", s.Label, "--hostname", "db"}
	if s.Setup.User != "" {
		line = append(line, "--user", s.Setup.User)
	}
	line = slices.Concat(line, s.Setup.Flags, o.flags)
	if o.inheritVolumes {
		line = append(line, "--volumes-from", s.c.ID)
	}
	if o.volume != "" {
		if s.volumes[o.volume] == "" {
			s.volumes[o.volume] = name
		}
		line = append(line, "-v", s.volumes[o.volume]+":"+o.volume)
	}
	line = slices.Concat(line, []string{s.Image.Name}, o.args)
	s.c, s.ready, s.ended = docker.Container{ID: name}, 0, attached
	s.made = append(s.made, s.c)
	switch {
	case len(o.files) == 0 && attached:
		return docker.Command(ctx, append([]string{"run"}, line...)...)
	case len(o.files) == 0:
		return docker.Command(ctx, append([]string{"run", "-d"}, line...)...)
	}
	_, err := docker.Command(ctx, append([]string{"create"}, line...)...)
	if err == nil {
		err = s.put(ctx, o.files)
	}
	if err != nil {
		return docker.Result{Code: exitDockerError}, err
	}
	if attached {
		return docker.Command(ctx, "start", "-a", name)
	}
	return docker.Command(ctx, "start", name)
}

// put writes files into the container, whether it runs or not. They belong to root.
func (s *Side) put(ctx context.Context, files []file) error {
	if len(files) == 0 {
		return nil
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, f := range files {
		path := strings.ReplaceAll(f.path, "$PGDATA", s.Image.DataDir)
		h := tar.Header{Name: strings.TrimPrefix(path, "/"), Mode: f.mode, Size: int64(len(f.text)), ModTime: time.Unix(1e9, 0)}
		if err := w.WriteHeader(&h); err != nil {
			return fmt.Errorf("pack %s: %w", f.path, err)
		}
		if _, err := w.Write([]byte(f.text)); err != nil {
			return fmt.Errorf("pack %s: %w", f.path, err)
		}
	}
	if err := w.Close(); err != nil {
		return fmt.Errorf("pack files: %w", err)
	}
	cmd := exec.CommandContext(ctx, "docker", "cp", "-", s.c.ID+":/")
	cmd.Stdin = &archive
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("copy files into the container: %w: %s", err, out)
	}
	return nil
}

// remove removes the containers and their volumes.
func (s *Side) remove() error {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	var err error
	for _, c := range s.made {
		err = errors.Join(err, c.Remove(ctx))
	}
	for _, name := range s.volumes {
		_, gone := docker.Command(ctx, "volume", "rm", "-f", name)
		err = errors.Join(err, gone)
	}
	return err
}

func formatStreams(log docker.Result) string {
	return "stdout:\n" + log.Stdout + "stderr:\n" + log.Stderr
}

// waitExit waits until the container exits, and describes its exit code.
func (s *Side) waitExit(ctx context.Context) (string, error) {
	s.ended = true
	res, err := docker.Command(ctx, "wait", s.c.ID)
	return "it ends with code " + res.Stdout, err
}

// runToExit runs a container until it exits, and returns its exit code and output.
func runToExit(o container) step {
	return func(ctx context.Context, s *Side) (string, error) {
		res, err := s.launch(ctx, o, true)
		if _, ok := errors.AsType[*exec.ExitError](err); ok && res.Code != exitDockerError {
			err = nil
		}
		return fmt.Sprintf("it ends with code %d\n", res.Code) + formatStreams(res), err
	}
}

// startServer starts a container, and waits until its server can be reached from outside.
func startServer(o container) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if _, err := s.launch(ctx, o, false); err != nil {
			return "", err
		}
		return s.waitServing(ctx)
	}
}

// restart copies files into the container and starts it again.
func restart(files ...file) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if err := s.put(ctx, files); err != nil {
			return "", err
		}
		before, err := docker.Command(ctx, "logs", s.c.ID)
		if err == nil {
			_, err = docker.Command(ctx, "start", s.c.ID)
		}
		if err != nil {
			return "", err
		}
		s.ended, s.ready = false, strings.Count(before.Stderr, ready)
		return s.waitServing(ctx)
	}
}

func (s *Side) waitServing(ctx context.Context) (string, error) {
	s.ready++
	return s.waitLog(ctx, func(log docker.Result) string {
		if strings.Count(log.Stderr, ready) < s.ready {
			return ""
		}
		return "it serves"
	})
}

// waitLog follows the log until match returns a result, or the container exits.
func (s *Side) waitLog(ctx context.Context, said func(docker.Result) string) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f := follower{match: said, stop: cancel}
	cmd := exec.CommandContext(ctx, "docker", "logs", "-f", s.c.ID)
	cmd.Stdout, cmd.Stderr = stream{&f, &f.log.Stdout}, stream{&f, &f.log.Stderr}
	err := cmd.Run()
	switch {
	case f.found != "":
		return f.found, nil
	case err != nil:
		return "", fmt.Errorf("wait for what the container prints: %w; it said\n%s", err, formatStreams(f.log))
	}
	how, err := s.waitExit(ctx)
	return how + formatStreams(f.log), err
}

// follower reads a log until match returns a result.
type follower struct {
	mu    sync.Mutex
	log   docker.Result
	match func(docker.Result) string // empty: nothing yet
	stop  func()
	found string
}

type stream struct {
	*follower
	text *string
}

func (s stream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*s.text += string(p)
	if s.found == "" {
		s.found = s.match(s.log)
		if s.found != "" {
			s.stop()
		}
	}
	return len(p), nil
}

// startUntilLine starts a container, and waits until it prints one of the lines.
func startUntilLine(o container, lines ...string) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if _, err := s.launch(ctx, o, false); err != nil {
			return "", err
		}
		return s.waitLog(ctx, matchAnyLine(lines))
	}
}

// matchAnyLine returns which of the lines the log has.
func matchAnyLine(lines []string) func(docker.Result) string {
	return func(log docker.Result) string {
		for _, line := range lines {
			if strings.Contains(log.Stdout+log.Stderr, line) {
				return line
			}
		}
		return ""
	}
}

// prelude gives scripts the function sql, and $server, the postmaster's PID.
const prelude = `sql() { psql -XAtq -v ON_ERROR_STOP=1 -U "${POSTGRES_USER:-postgres}" -d postgres "$@"; }
server=$(head -n 1 "$PGDATA/postmaster.pid" 2>/dev/null)
export LC_ALL=C
`

// runScript runs a script in the container, as the server's user.
func runScript(script string) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if s.ended {
			return skipped, nil
		}
		line := []string{"exec", s.c.ID}
		if s.Setup.User == "" {
			line = []string{"exec", "-u", "postgres", s.c.ID}
		}
		res, err := docker.Command(ctx, append(line, "bash", "-c", prelude+script)...)
		if _, ok := errors.AsType[*exec.ExitError](err); ok {
			return fmt.Sprintf("%s%scode %d", res.Stdout, res.Stderr, res.Code), nil
		}
		return res.Stdout + res.Stderr, err
	}
}

// execEntrypoint runs the entrypoint again in the existing container, which is faster than starting a new one.
func execEntrypoint(flags []string, args ...string) step {
	return func(ctx context.Context, s *Side) (string, error) {
		return s.exec(ctx, slices.Concat(flags, []string{s.c.ID}, s.Image.Entrypoint, args))
	}
}

func (s *Side) exec(ctx context.Context, line []string) (string, error) {
	res, err := docker.Command(ctx, append([]string{"exec"}, line...)...)
	if _, ok := errors.AsType[*exec.ExitError](err); ok {
		err = nil
	}
	return fmt.Sprintf("it ends with code %d\n", res.Code) + formatStreams(res), err
}

// sequence runs steps in order.
func sequence(steps ...step) step {
	return func(ctx context.Context, s *Side) (string, error) {
		var all strings.Builder
		for _, do := range steps {
			seen, err := do(ctx, s)
			if err != nil {
				return "", err
			}
			fmt.Fprintln(&all, strings.TrimSuffix(seen, "\n"))
		}
		return all.String(), nil
	}
}

// withFiles puts files into the container before another step.
func withFiles(files []file, next step) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if err := s.put(ctx, files); err != nil {
			return "", err
		}
		return next(ctx, s)
	}
}

// openSession opens a long-running session.
func openSession(ctx context.Context, s *Side) (string, error) {
	_, err := docker.Command(ctx, "exec", "-d", "-e", "PGPASSWORD=s3cret", s.c.ID, "psql", "-U", "postgres", "-c", "select pg_sleep(600)")
	if err != nil {
		return "", err
	}
	return runScript(`export PGPASSWORD=s3cret
until sql -c "select 'it is there' from pg_stat_activity where query = 'select pg_sleep(600)'" | grep there; do sleep 0.05; done`)(ctx, s)
}

// sendSignals sends signals to PID 1, and waits for a line in the log, if one is given.
func sendSignals(line string, names ...string) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if s.ended {
			return skipped, nil
		}
		for _, name := range names {
			if err := s.c.Signal(ctx, name); err != nil {
				return "after " + name + " it has ended", nil //nolint:nilerr // that is what is seen
			}
		}
		return s.waitLog(ctx, matchAnyLine([]string{line}))
	}
}

// signalAndWait sends a signal to PID 1, and waits for the container's end.
func signalAndWait(by string) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if s.ended {
			return skipped, nil
		}
		if err := s.c.Signal(ctx, by); err != nil {
			return "", err
		}
		return s.waitExit(ctx)
	}
}

// dockerStop is `docker stop` with a grace period.
func dockerStop(grace time.Duration) step {
	return func(ctx context.Context, s *Side) (string, error) {
		if s.ended {
			return skipped, nil
		}
		s.ended = true
		code, err := s.c.Stop(ctx, grace)
		return fmt.Sprintf("it ends with code %d\n", code), err
	}
}

// log is what the container has printed since it was made.
func log(ctx context.Context, s *Side) (string, error) {
	res, err := docker.Command(ctx, "logs", s.c.ID)
	return formatStreams(res), err
}
