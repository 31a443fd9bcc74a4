// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// mountOf returns the innermost mount that holds a directory.
func (s server) mountOf(dir string) (found composefile.Mount) {
	for _, m := range s.Mounts {
		if config.Inside(dir, m.Path()) && len(m.Path()) > len(found.Path()) {
			found = m
		}
	}
	return found
}

// namesDataDir reports whether the service has a PGDATA, also one that is empty without variables that init cannot see.
func (s server) namesDataDir() bool { return s.Environment()["PGDATA"].Raw != "" }

// guessDataDir returns the image's PGDATA. From version 18 on, it is named in a way that follows the image's tag.
func (s server) guessDataDir() string {
	unknownMajor := s.image.major == 0
	switch {
	case s.image.dataDir != "":
		return s.image.dataDir
	case s.image.major >= versionedLayout, unknownMajor && s.mountOf(legacyDataDir).Path() == volumeRoot:
		return origin.VersionedDirs
	}
	return legacyDataDir
}

// locateData finds the data directory and its mount. swapped means that an earlier init has put the cluster in the
// server's place. It sets assumed if PGDATA is only guessed from the image, and oldLayout if an image of 18 or later
// has its data mounted as for 17.
func (s *server) locateData(swapped bool) error {
	s.dataDir = s.Environment()["PGDATA"]
	if s.dataDir.Value == "" {
		s.assumed = s.guessDataDir()
		s.dataDir = composefile.Literal(s.assumed)
	}
	// A cluster goes from 17 to 18 by a new tag alone, although a plain server of 18 would want its mount moved.
	mountedAsBefore := s.mountOf(origin.VersionedDirs).Source == "" && s.mountOf(legacyDataDir).Source != ""
	if swapped && s.assumed == origin.VersionedDirs && mountedAsBefore {
		s.dataDir, s.assumed, s.oldLayout = composefile.Literal(legacyDataDir), "", true
	}
	dir := path.Clean(s.dataDir.Value)
	if s.image.major != 0 {
		dir = origin.ForMajor(dir, s.image.major)
	}
	err := known("PGDATA", dir) // fails if it depends on a variable that init cannot see
	for _, m := range s.Mounts {
		err = cmp.Or(err, known("the target of a mount", m.Target))
	}
	if err != nil {
		return err
	}
	s.data = s.mountOf(dir)
	// Before version 18, the image declares a volume at legacyDataDir, which covers a mount further up.
	mayBeOlder := s.image.major < versionedLayout && (s.image.major != 0 || s.image.dataDir == "")
	hiddenByImage := mayBeOlder && config.Inside(dir, legacyDataDir) && !config.Inside(s.data.Path(), legacyDataDir)
	if s.data.Source == "" || hiddenByImage {
		return s.errNoMount(dir, swapped)
	}
	if s.data.Path() != volumeRoot && strings.Contains(s.dataDir.Value, "/*/") { // the mount names one version
		s.dataDir = composefile.Literal(dir)
	}
	return nil
}

// adoptFrom returns the first node's PGQUORUM_ADOPT_FROM. Where the data is in the official image's directory, the value
// holds for every version of it, so that a changed tag needs no new override.
func (s server) adoptFrom() string {
	// repository is set for a known image, and dataDir only if that differs from the official one.
	hasOfficialLayout := s.image.repository != "" && s.image.dataDir == ""
	inLegacyDir := s.assumed == legacyDataDir || s.oldLayout
	if s.dataDir.Value == origin.VersionedDirs || (hasOfficialLayout && inLegacyDir) {
		return config.AdoptFromDefault
	}
	return s.dataDir.Raw
}

// errNoMount says how data gets out of the container, or of its anonymous volume.
func (s server) errNoMount(dir string, swapped bool) error {
	problem := fmt.Sprintf("its data in %s is on no named volume or host directory, so no other container can get it", dir)
	if swapped { // the service is the gateway, from which there is nothing to copy
		return fmt.Errorf("%s: give it the mount and the PGDATA that it had at the last init", problem)
	}
	mountAt := dir
	followsTag := s.assumed != "" && s.image.dataDir == ""
	tagTellsNoVersion := s.image.major == 0 && s.image.majorFirst // as latest
	if followsTag && (s.image.major >= versionedLayout || tagTellsNoVersion) {
		mountAt = volumeRoot
	}
	copied, ignoring := "./"+s.Name+"-data", ", and "+s.Name+"-data to your .gitignore and .dockerignore"
	if s.managed {
		copied, ignoring = "/srv/PROJECT-"+s.Name+"-data", ""
	}
	l := lines{problem + ". Copy it out:\n"}
	l.addf("  docker compose stop %s && docker compose cp -a %[1]s:%s %s\n", s.Name, shellword.Quote(mountAt), copied)
	l.addf("Add %s:%s to its volumes%s. Start it, check your data, and run init again.", copied, mountAt, ignoring)
	oldMount := s.mountOf(legacyDataDir)
	switch {
	case mountAt != volumeRoot:
	case oldMount.Source != "":
		l.addf("Remove the mount of %s, which this version does not use. But if that has the data of an earlier version, go back to its tag instead.", oldMount.Source)
	case tagTellsNoVersion:
		l.addf("If the copy has data/PG_VERSION, the server is older than %d: mount %s/data at %s instead.", versionedLayout, copied, legacyDataDir)
	}
	l.addf("If the data is elsewhere, set PGDATA")
	return errors.New(strings.Join(l, "\n"))
}

// movesWithData reports whether a path is in the data directory, which the first node moves within its volume.
func (s server) movesWithData(name string) bool {
	dir := path.Clean(s.dataDir.Value)
	if above, _, isPattern := strings.Cut(dir, "*"); isPattern {
		version, _, _ := strings.Cut(strings.TrimPrefix(name, above), "/")
		dir = strings.Replace(dir, "*", version, 1)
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

// parseAsNode finds what a node with these variables of its shape would refuse only when the old server has stopped.
func (s server) parseAsNode(ofShape ...string) (config.Config, error) {
	environ := append([]string{"PGDATA=" + s.nodeDataDir()}, ofShape...)
	for name, text := range s.Environment() {
		if visible := composefile.Unset(text.Value) == "" && !strings.HasSuffix(name, "_FILE"); visible && name != "PGDATA" {
			environ = append(environ, name+"="+text.Value)
		}
	}
	cfg, _, err := config.Parse(environ, s.Command, "node", func(string) ([]byte, error) { return nil, nil })
	if err != nil {
		return cfg, fmt.Errorf("a node would refuse its settings:\n%w", err)
	}
	return cfg, nil
}

// nodeDataDir differs from the old data directory in every layout, so that the old server cannot start on a node's data.
func (s server) nodeDataDir() string { return path.Join(s.data.Path(), origin.NodeDir, "data") }
