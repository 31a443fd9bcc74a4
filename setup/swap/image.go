// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// family is what is known of an image. docs/reference/images.md has the same table for those who build by hand.
type family struct {
	repository string
	lines      []string // as in a Dockerfile; they make up for the image's entrypoint and CMD, which ours discards
	start      start
	dataDir    string // empty: as in the official image; a * stands for the major version
	majorFirst bool   // its tags begin with the version of Postgres; others have it behind "pg"
	refusal    string
}

// start is the way from an image's ENTRYPOINT to Postgres.
type start int

const (
	byName   start = iota // it calls docker-entrypoint.sh on PATH, as far as is known
	wrapped               // it calls that script by its path, which calls postgres on PATH
	passesBy              // it finds neither name in /usr/local/sbin
)

const otherTool = "see docs/guides/layouts.md#migrate-from-another-cluster"

// families are matched by the end of the name, which allows for mirrors.
var families = []family{
	{repository: "library/postgres", majorFirst: true},
	{repository: "postgis/postgis", majorFirst: true},
	{repository: "pgvector/pgvector"},
	{repository: "paradedb/paradedb"},
	{repository: "citusdata/citus"},
	{repository: "timescale/timescaledb"},
	{repository: "timescale/timescaledb-ha", start: passesBy, dataDir: "/home/postgres/pgdata/data"},
	{repository: "dhi.io/postgres", start: passesBy, dataDir: volumeRoot + "/*/data", majorFirst: true},
	{repository: "cloudnative-pg/postgresql", start: passesBy, majorFirst: true},
	{repository: "chainguard/postgres", start: passesBy, dataDir: legacyDataDir},
	{repository: "immich-app/postgres", start: wrapped, majorFirst: true, lines: []string{
		`CMD ["postgres", "-c", "config_file=/etc/postgresql/postgresql.conf"]`, `ENV PGQUORUM_PRESTART="immich-docker-entrypoint.sh true"`,
	}},
	{repository: "supabase/postgres", majorFirst: true, dataDir: legacyDataDir, lines: []string{
		`CMD ["postgres", "-D", "/etc/postgresql"]`, `ENV PGDATA=/var/lib/postgresql/data PGQUORUM_REPLICATION_TLS=off`,
	}},
	{repository: "tensorchord/vchord-postgres", lines: []string{`CMD ["postgres", "-c", "shared_preload_libraries=vchord,vector"]`}},
	{repository: "apache/age", lines: []string{`CMD ["postgres", "-c", "shared_preload_libraries=age"]`}},
	{repository: "pgautoupgrade/pgautoupgrade", refusal: "it would upgrade each node separately: change to the image postgres of the same version and system"},
	{repository: "bitnami/postgresql", refusal: bitnami},
	{repository: "bitnami/postgresql-repmgr", refusal: bitnami},
	{repository: "bitnamilegacy/postgresql", refusal: bitnami},
	{repository: "bitnamilegacy/postgresql-repmgr", refusal: bitnami},
}

const bitnami = "it keeps its configuration outside the data directory: " + otherTool

// image is the user's image, as far as its name and Dockerfile tell.
type image struct {
	family     // zero if unknown
	name       string
	major      int  // zero if unknown
	entrypoint bool // the user's Dockerfile has one
}

func parseImage(reference string) (i image) {
	reference, _, _ = strings.Cut(reference, "@")
	dir, last := path.Split(reference)
	last, tag, _ := strings.Cut(last, ":")
	i.name = dir + last
	if dir == "" || dir == "docker.io/" {
		dir = "library/"
	}
	if at := slices.IndexFunc(families, func(f family) bool { return strings.HasSuffix("/"+dir+last, "/"+f.repository) }); at >= 0 {
		i.family = families[at]
	}
	version := `(?i)pg(\d\d)(\D|$)`
	if i.majorFirst {
		version = `^(\d+)`
	}
	if found := regexp.MustCompile(version).FindStringSubmatch(tag); found != nil {
		i.major, _ = strconv.Atoi(found[1])
	}
	return i
}

func imageOf(s *composefile.Service, read composefile.ReadFile) image {
	if s.Build == nil {
		return parseImage(s.Image.Value)
	}
	text, _ := read(path.Join(s.Build.Context, s.Build.Dockerfile)) // without it, the image is an unknown one
	return parseDockerfile(cmp.Or(s.Build.Inline, string(text)), s.Build.Target)
}

// parseDockerfile describes a stage, by default the last.
func parseDockerfile(text, target string) image {
	text = regexp.MustCompile(`(?m)^\s*#.*\n|\\[ \t\r]*\n`).ReplaceAllString(text, "")
	stages, stage := map[string]image{}, ""
	for line := range strings.Lines(text) {
		words := slices.DeleteFunc(strings.Fields(line), func(word string) bool { return strings.HasPrefix(word, "--platform") })
		if len(words) < 2 {
			continue
		}
		i := stages[stage]
		switch strings.ToUpper(words[0]) {
		case "FROM":
			var earlier bool
			if i, earlier = stages[words[1]]; !earlier {
				i = parseImage(words[1])
			}
			stage = words[len(words)-1]
		case "CMD":
			i.lines = append(slices.Clone(i.lines), strings.TrimSpace(line))
		case "ENV":
			if found := regexp.MustCompile(`(?:^\s*\S+\s+PGDATA\s+|\sPGDATA=)["']?(/[\w./-]*)["']?(?:\s|$)`).FindStringSubmatch(line); found != nil {
				i.dataDir = path.Clean(found[1])
			}
		case "ENTRYPOINT":
			i.entrypoint = !regexp.MustCompile(`^\S+\s+\[\s*"(/usr/local/bin/)?docker-entrypoint.sh"\s*]$`).MatchString(strings.TrimSpace(line))
		}
		stages[stage] = i
	}
	return stages[cmp.Or(target, stage)]
}

// dockerfile adds the program to the user's image. Compose builds it while the old server still runs, so it also checks
// what init could only assume.
func (s server) dockerfile() string {
	var majors []string
	for major := pgmajors.Oldest; major <= pgmajors.Newest(); major++ {
		majors = append(majors, fmt.Sprintf(`*") %d"*`, major))
	}
	lines := []string{
		"ARG BASE=scratch", "FROM ${BASE}", "USER root", "COPY " + ProgramFile + " /usr/local/bin/pgquorum",
		`RUN case "$(PATH="$PATH:/usr/lib/postgresql/$PG_MAJOR/bin" postgres -V)" in ` + strings.Join(majors, "|") + `) ;; \`,
		`      *) echo "pgquorum needs an image with ` + pgmajors.Supported() + `"; exit 1 ;; esac \`,
	}
	if s.assumed != "" { // init has guessed the image's PGDATA, as this shell pattern
		lines = append(lines, ` && case "${PGDATA%/}" in `+s.assumed+`) ;; \`,
			`      *) echo "add PGDATA=$PGDATA to the environment of `+s.Name+`, and run pgquorum init again"; exit 1 ;; esac \`)
	}
	if s.User != "" { // a new volume gets the mode of its directory in the image
		lines = append(lines, fmt.Sprintf(` && mkdir -p %s %s && chmod 1777 %[1]s %[2]s \`, shellword.Quote(s.data.Path()), socketDir))
	}
	lines = append(lines, " && pgquorum extension", "STOPSIGNAL SIGINT", `ENTRYPOINT ["pgquorum", "run"]`)
	return strings.Join(append(lines, s.image.lines...), "\n") + "\n"
}
