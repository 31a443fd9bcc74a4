// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/entrypoint/internal/composefile"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/internal/pgmajors"
)

// Paths of the official image. Before version 18, it declares a volume at legacyDataDir.
const (
	volumeRoot      = "/var/lib/postgresql"
	legacyDataDir   = volumeRoot + "/data"
	socketDir       = "/var/run/postgresql"
	versionedLayout = 18
)

// server is the user's Postgres service.
type server struct {
	*composefile.Service
	image   image
	data    composefile.Mount // holds dataDir
	dataDir composefile.Text  // volumeRoot also stands for MAJOR/docker below it
	assumed string            // a shell pattern for the image's PGDATA; empty if the service sets its own
}

// findServer returns the named service, or else the one that is most like a Postgres server.
func findServer(p composefile.Project, name string, read composefile.ReadFile) (server, error) {
	names := slices.Sorted(maps.Keys(p.Services))
	var best []server
	for _, n := range names {
		switch s := (server{Service: p.Services[n], image: imageOf(p.Services[n], read)}); {
		case n == name:
			return s, nil
		case s.likeness() == 0:
		case len(best) == 0 || s.likeness() > best[0].likeness():
			best = []server{s}
		case s.likeness() == best[0].likeness():
			best = append(best, s)
		}
	}
	switch {
	case len(names) == 0:
		return server{}, errors.New("the file defines no services: give --from the compose file with your Postgres service")
	case name != "":
		return server{}, fmt.Errorf("there is no service %q, only %s", name, strings.Join(names, ", "))
	case len(best) == 0:
		return server{}, fmt.Errorf("none of %s looks like Postgres: name it with --service, after moving it here if it is in an included file", strings.Join(names, ", "))
	case len(best) > 1:
		return server{}, fmt.Errorf("both %s and %s look like Postgres: choose one with --service", best[0].Name, best[1].Name)
	}
	return best[0], nil
}

// likeness ranks services. The image alone says little, because jobs use it for its clients.
func (s server) likeness() (rank int) {
	hasData := slices.ContainsFunc(s.Mounts, func(m composefile.Mount) bool {
		holdsDataDir := config.Inside(cmp.Or(s.Environment()["PGDATA"].Value, s.image.dataDir, legacyDataDir), m.Path())
		return !m.ReadOnly && (holdsDataDir || config.Inside(m.Path(), volumeRoot))
	})
	switch {
	case hasData:
		rank = 3
	case s.image.repository != "":
		rank = 1
	default:
		return 0
	}
	if s.startsPostgres() && len(s.Entrypoint) == 0 {
		rank++
	}
	return rank
}

func (s server) startsPostgres() bool {
	return len(s.Command) == 0 || s.Command[0] == "postgres" || strings.HasPrefix(s.Command[0], "-")
}

// known fails if a value depends on the user's shell.
func known(what, value string) error {
	if name := composefile.Unset(value); name != "" {
		return fmt.Errorf("%s depends on %s, and init cannot see your shell: set it in .env, or pass it with docker run -e %[2]s", what, name)
	}
	return nil
}

// checkContainer refuses a service that cannot run as several containers with pgquorum as PID 1.
func (s server) checkContainer() error {
	const prestart = "put what has to run before Postgres into PGQUORUM_PRESTART (docs/guides/images.md)"
	switch {
	case s.Unreadable != nil:
		return fmt.Errorf("it needs a file that init cannot read; if that is outside this directory, mount it too: %w", s.Unreadable)
	case s.Environment()["PGQUORUM_PEERS"].Value != "":
		return errors.New("it has PGQUORUM_PEERS, so it belongs to a cluster already")
	case s.Image.Value == "" && s.Build == nil:
		return errors.New("it has neither image nor build: repeat --from for each file that you give to docker compose -f")
	case s.image.refusal != "":
		return fmt.Errorf("nodes cannot run %s, because %s", s.image.name, s.image.refusal)
	case s.image.major != 0 && (s.image.major < pgmajors.Oldest || s.image.major > pgmajors.Newest()):
		return fmt.Errorf("it runs Postgres %d: change to %s first", s.image.major, pgmajors.Supported())
	case len(s.Entrypoint) > 0 || s.image.entrypoint:
		return errors.New("it has an entrypoint of its own, which pgquorum must replace: remove it, and " + prestart)
	case !s.startsPostgres():
		return cmp.Or(known("its command", s.Command[0]), fmt.Errorf("its command begins with %q: begin it with postgres, and %s", s.Command[0], prestart))
	case s.NetworkMode != "":
		return fmt.Errorf("it has network_mode %q, but each node needs an address and a name: use networks and ports instead", s.NetworkMode)
	case s.PID != "":
		return errors.New("it has pid, but pgquorum must be PID 1: remove that line")
	case cmp.Or(s.Replicas, "1") != "1":
		return fmt.Errorf("it has %s replicas, which would share each node's volume: remove that line", s.Replicas)
	case len(s.VolumesFrom) > 0:
		return errors.New("it has volumes_from, which may hide where its data is: list the mounts under volumes")
	case s.Build == nil:
		return known("its image", s.image.name)
	}
	return nil
}

// mountOf returns the innermost mount that holds a directory.
func (s server) mountOf(dir string) (found composefile.Mount) {
	for _, m := range s.Mounts {
		if config.Inside(dir, m.Path()) && len(m.Path()) > len(found.Path()) {
			found = m
		}
	}
	return found
}

// guessDataDir returns the image's PGDATA, and a pattern with which the build verifies that.
func (s server) guessDataDir() (dir, pattern string) {
	if s.image.dataDir != "" {
		return s.image.dataDir, s.image.dataDir
	}
	switch major := s.image.major; {
	case major >= versionedLayout:
		dir = fmt.Sprintf("%s/%d/docker", volumeRoot, major)
		return dir, dir
	case major == 0 && s.mountOf(legacyDataDir).Path() == volumeRoot:
		return volumeRoot, volumeRoot + "/*/docker"
	}
	return legacyDataDir, legacyDataDir
}

// locateData finds the data directory and its mount.
func (s *server) locateData() error {
	if s.dataDir = s.Environment()["PGDATA"]; s.dataDir.Value == "" {
		dir, pattern := s.guessDataDir()
		s.dataDir, s.assumed = composefile.Literal(dir), pattern
	}
	dir := path.Clean(s.dataDir.Value)
	err := known("PGDATA", dir)
	for _, m := range s.Mounts {
		err = cmp.Or(err, known("the target of a mount", m.Target))
	}
	if err != nil {
		return err
	}
	s.data = s.mountOf(dir)
	hiddenByImage := s.image.major < versionedLayout && config.Inside(dir, legacyDataDir) && !config.Inside(s.data.Path(), legacyDataDir)
	if s.data.Source == "" || hiddenByImage {
		return fmt.Errorf("its data in %s is on no named volume or host directory, so no other container can get it: stop it, run "+
			"docker compose cp -a %s ./data, and mount ./data at that path; if the data is elsewhere, set PGDATA", dir, shellWord(s.Name+":"+dir))
	}
	return nil
}

// movesWithData reports whether a path is in the data directory, which the first node moves within its volume.
func (s server) movesWithData(name string) bool {
	dir := path.Clean(s.dataDir.Value)
	if dir == volumeRoot && s.assumed != "" {
		parts := strings.Split(strings.TrimPrefix(name, volumeRoot+"/"), "/")
		return config.Inside(name, volumeRoot) && len(parts) > 1 && parts[1] == "docker"
	}
	return config.Inside(name, dir)
}

func isSocketDir(dir string) bool {
	dir = path.Clean(strings.TrimSpace(dir))
	return dir == socketDir || "/var"+dir == socketDir
}

// checkPaths refuses files that the nodes would lose or share.
func (s server) checkPaths() error {
	for _, m := range s.Mounts {
		switch {
		case m != s.data && s.movesWithData(m.Path()):
			return fmt.Errorf("it mounts %s inside the data directory, which moves: copy that into the data directory, or mount it elsewhere and name it in the command", m.Path())
		case m.Source != "" && isSocketDir(m.Target):
			return fmt.Errorf("it shares its socket through %s, where other containers cannot follow the primary: connect them to the host %s, and remove that mount", m.Source, s.Name)
		}
	}
	if dir := s.Environment()["POSTGRES_INITDB_WALDIR"].Value; dir != "" && s.mountOf(dir) != s.data {
		return fmt.Errorf("all nodes would share its WAL directory %s: while it is stopped, move that in place of the link pg_wal, and remove POSTGRES_INITDB_WALDIR", dir)
	}
	for _, o := range guc.Options(s.Command) {
		switch {
		case path.IsAbs(o.Value) && s.movesWithData(o.Value):
			return fmt.Errorf("its argument %q names the data directory, which moves: remove it, or make the path relative to that directory", o.Form)
		case o.Name == "unix_socket_directories" && !slices.ContainsFunc(strings.Split(o.Value, ","), isSocketDir):
			return fmt.Errorf("its argument %q leaves out %s, where the gateway looks: add that directory", o.Form, socketDir)
		case o.Name == "port" && composefile.Unset(o.Value) != "":
			return known("its port", o.Value)
		}
	}
	return nil
}

// parseAsNode finds what a node would refuse only when the old server has stopped.
func (s server) parseAsNode() (config.Config, error) {
	const anySecret = "8c1f5e0a7b3d9246c8e1f0a5b7d39c2e"
	environ := []string{"PGQUORUM_PEERS=node", "PGQUORUM_SECRET=" + anySecret, "PGDATA=" + s.nodeDataDir()}
	for name, text := range s.Environment() {
		if visible := composefile.Unset(text.Value) == "" && !strings.HasSuffix(name, "_FILE"); visible && name != "PGDATA" {
			environ = append(environ, name+"="+text.Value)
		}
	}
	cfg, _, err := config.Parse(environ, s.Command, "node", func(string) ([]byte, error) { return nil, nil })
	return cfg, err
}

// nodeDataDir differs from the old data directory in every layout, so that the old server cannot start on a node's data.
func (s server) nodeDataDir() string { return path.Join(s.data.Path(), "pgquorum-cluster/data") }
