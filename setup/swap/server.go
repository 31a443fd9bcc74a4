// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// Paths of the official image. Before version 18, it declares a volume at legacyDataDir.
const (
	volumeRoot      = origin.VolumeRoot
	legacyDataDir   = origin.LegacyVolumeRoot
	socketDir       = "/var/run/postgresql"
	versionedLayout = origin.FirstVersionedMajor
)

// server is the user's Postgres service.
type server struct {
	*composefile.Service
	image   image
	data    composefile.Mount // holds dataDir
	dataDir composefile.Text  // may be a pattern such as origin.VersionedDirs
	assumed string            // a shell pattern for the image's PGDATA; empty if that is not where the data is expected
	// oldLayout: the image expects the layout of 18, and the data is still mounted where the earlier ones had it.
	oldLayout bool
	managed   bool // a manager may delete the project's directory
}

// findServer returns the named service, or else the one that is most like a Postgres server.
func findServer(p composefile.Project, name string, read composefile.ReadFile) (server, error) {
	names := slices.Sorted(maps.Keys(p.Services))
	var all, best []server
	var bestRank int
	var unreadable error
	for _, n := range names {
		all = append(all, server{Service: p.Services[n], image: imageOf(p.Services[n], read)})
	}
	for _, s := range all {
		rank := s.likeness(p, all)
		unreadable = cmp.Or(unreadable, s.Unreadable)
		switch {
		case s.Name == name:
			return s, nil
		case rank > bestRank:
			best, bestRank = []server{s}, rank
		case rank == bestRank && rank > 0:
			best = append(best, s)
		}
	}
	switch {
	case len(names) == 0:
		return server{}, errors.New("the file defines no services: give init the compose file with your Postgres service")
	case name != "":
		return server{}, fmt.Errorf("there is no service %q, only %s", name, strings.Join(names, ", "))
	case len(best) == 0 && unreadable != nil:
		return server{}, fmt.Errorf("none of %s looks like Postgres, but init cannot read all their files: %w", strings.Join(names, ", "), unreadable)
	case len(best) == 0:
		return server{}, fmt.Errorf("none of %s looks like Postgres: name it with --service", strings.Join(names, ", "))
	case len(best) > 1:
		return server{}, fmt.Errorf("both %s and %s look like Postgres: choose one with --service", best[0].Name, best[1].Name)
	}
	return best[0], nil
}

// likeness ranks services. The image alone says little, because jobs use it for its clients. The data alone does not
// decide either, because data containers and backup jobs mount it too.
func (s server) likeness(p composefile.Project, all []server) (rank int) {
	hasData := len(s.dataSources()) > 0
	if !hasData && s.image.repository == "" {
		return 0
	}
	// A sidecar usually has no command, and so looks as if it started Postgres.
	startsPlainly := s.startsPostgres() && (len(s.Entrypoint) == 0 || s.startsProgram()) && !slices.ContainsFunc(all, s.mayBeSidecarOf)
	// Each sign outweighs all later ones together.
	for _, sign := range []bool{hasData, startsPlainly, s.startsPostgres() || s.mayWrapPostgres(), s.mentionsPostgres(), p.Starts(s.Service)} {
		rank *= 2
		if sign {
			rank++
		}
	}
	return rank
}

// dataSources returns those of its writable mounts that may hold a database.
func (s server) dataSources() (sources []string) {
	for _, m := range s.Mounts {
		holdsDataDir := config.Inside(cmp.Or(s.Environment()["PGDATA"].Value, s.image.dataDir, legacyDataDir), m.Path())
		if !m.ReadOnly && (holdsDataDir || config.Inside(m.Path(), volumeRoot)) {
			sources = append(sources, m.Source)
		}
	}
	return sources
}

// mayBeSidecarOf reports whether another service on the same data may start Postgres in its own way, and says more clearly that it has one.
func (s server) mayBeSidecarOf(other server) bool {
	sharesData := slices.ContainsFunc(s.dataSources(), func(source string) bool { return source != "" && slices.Contains(other.dataSources(), source) })
	isClearer := s.image.repository == "" && (other.image.repository != "" || (other.mentionsPostgres() && !s.mentionsPostgres()))
	return sharesData && isClearer && other.mayWrapPostgres()
}

// mayWrapPostgres reports whether an entrypoint of the service's own, or its shell command, may end in the server.
func (s server) mayWrapPostgres() bool {
	if len(s.Entrypoint) > 0 && s.startsPostgres() {
		return true
	}
	return regexp.MustCompile(`docker-entrypoint\.sh|\bexec (\S+ postgres )?postgres\b`).MatchString(strings.Join(slices.Concat(s.Entrypoint, s.Command), " "))
}

// mentionsPostgres reports whether the image or a variable is one of Postgres. An image that is built may be anything.
func (s server) mentionsPostgres() bool {
	for name := range s.Environment() {
		if name == "PGDATA" || strings.HasPrefix(name, "POSTGRES") {
			return true
		}
	}
	return s.image.repository != "" || s.Build != nil || strings.Contains(s.image.name, "postgres")
}

func (s server) startsPostgres() bool { return isPostgresCommand(s.Command) }

func isPostgresCommand(words []string) bool {
	return len(words) == 0 || words[0] == "postgres" || strings.HasPrefix(words[0], "-")
}

// startsProgram reports whether the user's own file has the entrypointKey, as for an unknown image that passes the program by.
func (s server) startsProgram() bool {
	return slices.Equal(s.Entrypoint, []string{programPath, "run"}) || slices.Equal(s.Entrypoint, []string{ProvidedProgram, "run"})
}

// startsItself reports whether the service or its Dockerfile has an entrypoint or a shell command of its own.
func (s server) startsItself() bool {
	command := s.Command
	if len(command) == 0 {
		command = s.image.command()
	}
	hasEntrypoint := len(s.Entrypoint) > 0 || s.image.entrypoint
	return !isPostgresCommand(command) || (hasEntrypoint && !s.startsProgram())
}

// known fails if a value depends on the user's shell.
func known(what, value string) error {
	name := composefile.Unset(value)
	if name == "" {
		return nil
	}
	remedy := "set it in .env, or give init your --env-file"
	if !slices.Contains(imageVariables, name) {
		remedy += ", or pass it with docker run -e " + name
	}
	return fmt.Errorf("%s depends on %s, and %w: %s", what, name, errUnknown, remedy)
}

var errUnknown = errors.New("init cannot see your shell")

// errTooOld says how the data gets to a version that nodes can run. The dump stays out of the project's git and builds.
func (s server) errTooOld() error {
	const steps = `it runs Postgres %[1]d, but nodes need %[2]s. A newer server cannot open this data, so dump and load it:

  1. Stop your application, and run: docker compose exec -T %[3]s sh -c 'pg_dumpall -U "${POSTGRES_USER:-postgres}"' >~/%[3]s.sql
  2. Change the tag to version %[4]d, and put a new volume in the place of the old one, which is your way back.
  3. Unless the service has POSTGRES_HOST_AUTH_METHOD, set that to md5, because the passwords keep their old form.
  4. docker compose up -d %[3]s && until docker compose exec -T %[3]s pg_isready -h localhost; do sleep 1; done
  5. docker compose exec -T %[3]s sh -c 'psql -qU "${POSTGRES_USER:-postgres}" postgres' <~/%[3]s.sql

Only errors that say "already exists" are harmless. Check your data, and run init again`
	return fmt.Errorf(steps, s.image.major, pgmajors.Supported(), s.Name, versionedLayout-1) // the newest that has its data at the same path
}

// checkContainer refuses a service that cannot run with pgquorum as PID 1.
func (s server) checkContainer() error {
	switch {
	case s.Unreadable != nil:
		return fmt.Errorf("it needs a file that init cannot read; if that is outside this directory, mount it too: %w", s.Unreadable)
	case s.Environment()["PGQUORUM_PEERS"].Value != "":
		return errors.New("it has PGQUORUM_PEERS, so it belongs to a cluster already")
	case s.Image.Value == "" && s.Build == nil:
		return errors.New("it has neither image nor build: repeat --from for each file that you give to docker compose -f")
	case s.image.refusal != "":
		return fmt.Errorf("nodes cannot run %s, because %s", s.image.name, s.image.refusal)
	case s.image.major != 0 && s.image.major < pgmajors.Oldest:
		return s.errTooOld()
	case s.image.major > pgmajors.Newest():
		return fmt.Errorf("it runs Postgres %d, but this pgquorum knows only %s: use a newer image of pgquorum", s.image.major, pgmajors.Supported())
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

const prestartVariable = "PGQUORUM_PRESTART"

// checkCopyable refuses a service that nodes cannot extend, with the program as their entrypoint.
func (s server) checkCopyable() error {
	const prestart = "put what has to run before Postgres into " + prestartVariable + " (docs/reference/images.md)"
	switch {
	case s.Uninheritable != nil:
		return fmt.Errorf("the nodes cannot inherit from it, because %w", s.Uninheritable)
	case s.startsProgram():
		return errors.New("it has pgquorum as its entrypoint, which the override of several nodes sets itself: remove that line")
	case len(s.Entrypoint) > 0 || s.image.entrypoint:
		return errors.New("it has an entrypoint of its own, which several nodes must replace: remove it, and " + prestart)
	case !s.startsPostgres():
		return cmp.Or(known("its command", s.Command[0]), fmt.Errorf("its command begins with %q: for several nodes, begin it with postgres, and %s", s.Command[0], prestart))
	}
	return nil
}
