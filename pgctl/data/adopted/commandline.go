// SPDX-License-Identifier: Apache-2.0

package adopted

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// CommandLine returns the options of the last server that ran on a data directory, from its postmaster.opts. There are none
// in a base backup, or if that server was a temporary one, which says nothing about how clients were served.
// The options that a node in place has added do not count.
func CommandLine(dataDir string) ([]guc.Option, error) {
	options, err := Options(dataDir)
	if err != nil || isTemporary(options) {
		return nil, err
	}
	return slices.DeleteFunc(options, isOurs), nil
}

// Options returns all options in postmaster.opts.
func Options(dataDir string) ([]guc.Option, error) {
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
	return guc.Options(strings.Split(quoted, `" "`)), nil
}

// isTemporary recognizes the server of init scripts and that of pg_upgrade. Both get a port, and no address to listen on.
func isTemporary(options []guc.Option) bool {
	hasNoAddress := slices.ContainsFunc(options, func(o guc.Option) bool { return o.Name == "listen_addresses" && o.Value == "" })
	hasPort := slices.ContainsFunc(options, func(o guc.Option) bool { return o.Name == "port" })
	return hasNoAddress && hasPort
}

// RanPlainSince reports whether a server without a node in place has started on the data after a file was written.
func RanPlainSince(dataDir, file string) bool {
	started, errStarted := os.Stat(filepath.Join(dataDir, "postmaster.opts"))
	written, errWritten := os.Stat(file)
	if errStarted != nil || errWritten != nil || !started.ModTime().After(written.ModTime()) {
		return false
	}
	options, err := Options(dataDir)
	return err == nil && !isTemporary(options) && !slices.ContainsFunc(options, isOurs)
}

// RanInPlace reports whether the last server on the data was that of a node in place.
func RanInPlace(dataDir string) bool {
	options, _ := Options(dataDir) // without them, nothing is known
	return slices.ContainsFunc(options, isOurs)
}

func isOurs(o guc.Option) bool { return strings.Contains(o.Value, datadir.StateInPlace("/")+"/") }
