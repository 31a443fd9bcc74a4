// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"os"
	"regexp"

	"github.com/pgquorum/pgquorum/internal/proc"
)

// officialPatterns match what derived images rely on when they source the official entrypoint. The last one keeps it
// from starting a server when sourced.
var officialPatterns = []*regexp.Regexp{
	regexp.MustCompile(`(?m)^\s*(function\s+)?docker_init_database_dir\s*\(\)`),
	regexp.MustCompile(`(?m)^\s*(function\s+)?docker_process_init_files\s*\(\)`),
	regexp.MustCompile(`(?m)^\s*(function\s+)?docker_temp_server_start\s*\(\)`),
	regexp.MustCompile(`(?m)^\s*(function\s+)?_is_sourced\s*\(\)`),
	regexp.MustCompile(`(?m)^\s*if\s+!\s*_is_sourced\b`),
}

// isOfficial reports whether a script is the official entrypoint or derived from it. Sourcing any other script may
// start a server or exit the shell.
func isOfficial(script string) bool {
	for _, f := range officialPatterns {
		if !f.MatchString(script) {
			return false
		}
	}
	return true
}

// FindEntrypoint searches the image for the official entrypoint. found is the path of any script of that name; ours is
// true if there is no official one, so that this package must do the initialisation.
func FindEntrypoint(name string, env []string) (found string, ours bool) {
	for _, name := range []string{name, "/" + name} {
		path, err := proc.Lookup(name, env)
		if err != nil {
			continue
		}
		if text, err := os.ReadFile(path); err == nil {
			return path, !isOfficial(string(text))
		}
	}
	return "", true
}
