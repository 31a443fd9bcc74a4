// SPDX-License-Identifier: Apache-2.0

package origin

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/guc"
)

// CheckOptions returns an error if the last server on dir had a setting on its command line that args lacks. It came from
// the image's entrypoint or CMD, which a node skips, and clients may depend on it.
func CheckOptions(dir string, args []string) error {
	line, err := os.ReadFile(filepath.Join(dir, "postmaster.opts"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	missing := missingOptions(serverArguments(string(line)), args)
	if len(missing) == 0 {
		return nil
	}
	var words []string
	for _, word := range slices.Concat([]string{"postgres"}, args, missing) {
		words = append(words, strconv.Quote(strings.ReplaceAll(word, "$", "$$")))
	}
	return fmt.Errorf("the server on %s had options that this node lacks, so the data is left as it is. "+
		"Add this line to the service in your compose file, and run docker compose up -d:\ncommand: [%s]", dir, strings.Join(words, ", "))
}

// serverArguments parses postmaster.opts, in which each argument follows the program in double quotes, without escapes.
func serverArguments(line string) []string {
	_, quoted, found := strings.Cut(strings.TrimSuffix(line, "\"\n"), ` "`)
	if !found {
		return nil
	}
	return strings.Split(quoted, `" "`)
}

// missingOptions returns the settings among old of which present has none by that name, as arguments. A value may differ,
// because its owner has changed it.
func missingOptions(old, present []string) (missing []string) {
	had, has := guc.Options(old), guc.Options(present)
	temporary := slices.ContainsFunc(had, func(o guc.Option) bool { return o.Name == "listen_addresses" && o.Value == "" })
	if temporary { // as for init scripts or an upgrade
		return nil
	}
	for _, o := range had {
		kept := slices.ContainsFunc(has, func(p guc.Option) bool { return p.Name == o.Name })
		if o.Name != "" && !kept && !guc.IsManaged(o.Name) {
			missing = append(missing, "-c", o.Name+"="+o.Value)
		}
	}
	return missing
}
