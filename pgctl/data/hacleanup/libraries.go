// SPDX-License-Identifier: Apache-2.0

package hacleanup

import (
	"path"
	"slices"
	"strings"
)

// managerLibraries are the shared libraries of other HA managers. Postgres runs without them.
var managerLibraries = []string{"repmgr", "pgautofailover"}

// MissingLibraries names the libraries of shared_preload_libraries that the image lacks, with the remedy, or returns
// "". Postgres would not start without them.
func MissingLibraries(setting string, has func(name string) bool) string {
	var missing, rest []string
	for l := range strings.SplitSeq(setting, ",") {
		l = strings.TrimSpace(l)
		switch name := libraryName(l); {
		case l == "" || slices.Contains(managerLibraries, name):
		case has(name) || strings.Contains(strings.TrimPrefix(strings.Trim(l, `"`), "$libdir/"), "/"): // explicit paths are not checked
			rest = append(rest, l)
		default:
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return strings.Join(missing, ", ") + ": use an image that has it, or start every node with -c shared_preload_libraries=" + strings.Join(rest, ",")
}

// libraryName strips quotes, directory and suffix from an entry of shared_preload_libraries.
func libraryName(name string) string {
	return strings.TrimSuffix(path.Base(strings.Trim(name, ` "`)), ".so")
}
