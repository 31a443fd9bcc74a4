// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Image is what is known of an image before a container runs.
type Image struct {
	Name       string
	Entrypoint []string
	DataDir    string
	Major      int
	Digest     string // by which a registry knows it
}

// Inspect reads an image's configuration from Docker.
func Inspect(ctx context.Context, name string) (Image, error) {
	i := Image{Name: name}
	res, err := docker.Command(ctx, "image", "inspect", "-f", "{{json .}}", name)
	if err != nil {
		return i, err
	}
	var known struct {
		RepoDigests []string
		Config      struct{ Entrypoint, Env []string }
	}
	if err := json.Unmarshal([]byte(res.Stdout), &known); err != nil {
		return i, fmt.Errorf("read what Docker says of %s: %w", name, err)
	}
	i.Entrypoint = known.Config.Entrypoint
	if len(known.RepoDigests) > 0 {
		i.Digest = known.RepoDigests[0]
	}
	for _, kv := range known.Config.Env {
		switch name, value, _ := strings.Cut(kv, "="); name {
		case "PGDATA":
			i.DataDir = value
		case "PG_MAJOR":
			i.Major, err = strconv.Atoi(value)
		}
	}
	if err != nil || i.DataDir == "" || i.Major == 0 || len(i.Entrypoint) == 0 {
		return i, fmt.Errorf("%s is no image like the official one: %+v, %w", name, i, err)
	}
	return i, nil
}

// Row is one statement.
type Row struct {
	Says string
	Want string // a substring of the official image's output ("this or that"); without it the statement was not tested
	Do   step
}

// Scene is a sequence of steps on one container, or a few.
type Scene struct {
	Name string
	Rows []Row
	Root bool // run only in the first setup, as root

	Paths bool // the path of the data directory is compared too: up to 17 it is another one
}

// Play plays a scene on one image.
func (s Scene) Play(ctx context.Context, side *Side) (notes []Note, err error) {
	side.volumes = map[string]string{}
	defer func() { err = errors.Join(err, side.remove()) }()
	for _, row := range s.Rows {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		seen, err := row.Do(ctx, side)
		cancel()
		if err != nil {
			text := strings.Split(err.Error(), "\n") // with all that a container has printed
			return notes, fmt.Errorf("%s: %s: %s", side.Image.Name, row.Says, indent(text))
		}
		dataDir := side.Image.DataDir
		if s.Paths {
			dataDir = ""
		}
		notes = append(notes, Note{row.Says, normalize(seen, dataDir)})
	}
	return notes, nil
}

// Untested returns the statements that do not hold for the official image itself.
func (s Scene) Untested(base []Note) []string {
	var out []string
	for i, note := range base {
		want := s.Rows[i].Want
		if !slices.ContainsFunc(strings.Split(want, " or "), func(w string) bool { return strings.Contains(note.Seen, w) }) {
			out = append(out, fmt.Sprintf("%s\n  the official image does not show %q:\n%s", note.Says, want, indent(strings.Split(note.Seen, "\n"))))
		}
	}
	return out
}

// Skipped counts the statements that were not tried, because the container had ended.
func Skipped(notes []Note) int {
	n := 0
	for _, note := range notes {
		if note.Seen == skipped {
			n++
		}
	}
	return n
}
