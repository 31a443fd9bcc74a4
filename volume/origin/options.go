// SPDX-License-Identifier: Apache-2.0

package origin

// A node replaces the entrypoint of the user's image, and Compose then discards the image's CMD too. Either may have
// given the server settings on which clients depend. No compose file shows them, but the server has left its command
// line in postmaster.opts. So before a cluster takes over a single server's data, that file is compared with the node's
// arguments.

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// RepeatInit ends the advice to change the user's own compose file, from which `pgquorum init` derives the cluster's.
// The command after it is `docker compose up -d` on one machine, and `deploy` on several.
const RepeatInit = "repeat pgquorum init, and run the command that it prints"

// CheckOptions returns an error if the last server on dir had a setting on its command line that args lacks.
func CheckOptions(dir string, args []string) error {
	had, err := adopted.CommandLine(dir)
	if err != nil {
		return err
	}
	missing := missingOptions(dir, had, guc.Options(args))
	if len(missing) == 0 {
		return nil
	}
	var words []string
	for _, word := range slices.Concat([]string{"postgres"}, args, missing) {
		words = append(words, strconv.Quote(strings.ReplaceAll(word, "$", "$$")))
	}
	return fmt.Errorf("the server on %s had options that this node lacks, so the data is untouched: "+
		"add the line command: [%s] to the service in your compose file, %s", dir, strings.Join(words, ", "), RepeatInit)
}

// missingOptions returns the settings that the server had and the node has not, as arguments. A value may differ, because its
// owner has changed it.
func missingOptions(dir string, had, has []guc.Option) (missing []string) {
	for _, o := range had {
		isKept := slices.ContainsFunc(has, func(p guc.Option) bool { return p.Name == o.Name })
		if !isKept && matters(dir, o) {
			missing = append(missing, o.Args()...)
		}
	}
	return missing
}

// defaultFiles are the files in the data directory that these settings name if nothing sets them.
var defaultFiles = map[string]string{"config_file": configFile, "hba_file": "pg_hba.conf", "ident_file": "pg_ident.conf"}

// matters reports whether a node on the data in dir would behave differently with this option.
func matters(dir string, o guc.Option) bool {
	refusal, _ := o.Refused()
	file, namesFile := defaultFiles[o.Name]
	switch {
	case o.Name == "", refusal != "":
		return false
	case o.Name == "listen_addresses": // a node needs the network, and the check of access rules looks at the other restrictions
		return slices.Contains([]string{"0.0.0.0", "::"}, o.Value)
	case namesFile:
		return filepath.Clean(o.Value) != filepath.Join(dir, file)
	case o.Name == "data_directory": // -D may name a directory that has only the configuration
		return filepath.IsAbs(o.Value) && fsinfo.HasEntry(filepath.Join(o.Value, configFile)) && !hasDatabase(o.Value)
	}
	return !guc.IsManaged(o.Name)
}
