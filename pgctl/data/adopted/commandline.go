// SPDX-License-Identifier: Apache-2.0

package adopted

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// CommandLine returns the options of the last server that ran on a data directory, from its postmaster.opts. There are none
// in a base backup, or if that server was a temporary one, which says nothing about how clients were served.
func CommandLine(dataDir string) ([]guc.Option, error) {
	line, err := os.ReadFile(filepath.Join(dataDir, "postmaster.opts"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	// Each argument follows the program in double quotes, without escapes.
	_, quoted, found := strings.Cut(strings.TrimSuffix(strings.TrimSpace(string(line)), `"`), ` "`)
	if !found {
		return nil, nil
	}
	options := guc.Options(strings.Split(quoted, `" "`))
	if isTemporary(options) {
		return nil, nil
	}
	return options, nil
}

// isTemporary recognizes the server of init scripts and that of pg_upgrade. Both get a port, and no address to listen on.
func isTemporary(options []guc.Option) bool {
	hasNoAddress := slices.ContainsFunc(options, func(o guc.Option) bool { return o.Name == "listen_addresses" && o.Value == "" })
	hasPort := slices.ContainsFunc(options, func(o guc.Option) bool { return o.Name == "port" })
	return hasNoAddress && hasPort
}
