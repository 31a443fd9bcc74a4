// SPDX-License-Identifier: Apache-2.0

package hacleanup

import (
	"path"
	"slices"
	"strings"
)

// managerLibraries are the shared libraries of other HA managers. Postgres runs without them.
var managerLibraries = []string{"repmgr", "pgautofailover"}

// Preloads divides shared_preload_libraries by whether the image has them. Postgres would not start without one.
type Preloads struct{ Missing, Present []string }

// Problem names the missing libraries, with the remedy for data that is in no cluster yet, or returns "".
func (l Preloads) Problem() string {
	if len(l.Missing) == 0 {
		return ""
	}
	return strings.Join(l.Missing, ", ") + ": use an image that has it, or start every node with -c shared_preload_libraries=" + strings.Join(l.Present, ",")
}

// FindLibraries looks for the libraries of a value of shared_preload_libraries.
func FindLibraries(setting string, has func(name string) bool) (found Preloads) {
	for l := range strings.SplitSeq(setting, ",") {
		l = strings.TrimSpace(l)
		switch name := libraryName(l); {
		case l == "" || slices.Contains(managerLibraries, name):
		case has(name) || strings.Contains(strings.TrimPrefix(strings.Trim(l, `"`), "$libdir/"), "/"): // explicit paths are not checked
			found.Present = append(found.Present, l)
		default:
			found.Missing = append(found.Missing, name)
		}
	}
	return found
}

// libraryName strips quotes, directory and suffix from an entry of shared_preload_libraries.
func libraryName(name string) string {
	return strings.TrimSuffix(path.Base(strings.Trim(name, ` "`)), ".so")
}
