// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"

	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The user passes the container the arguments of a single server. Postgres ranks them above every file, so they could
// override the managed settings: those that failover depends on, which pgquorum writes into a file of its own. They
// could also point the server away from the configuration files that pgquorum generates. Both kinds are sorted out
// here.

// Args is the parsed server command line: the user's arguments after "postgres".
type Args struct {
	Keep     []string      // the arguments to pass on
	Settings []guc.Setting // the settings that they make, in order
	// The locations of the user's files; empty when not given. They are not passed on, because the server gets ours.
	DataDir, ConfigFile, HBAFile, IdentFile string
}

// ParseArgs parses the server's arguments, and rejects those that a cluster member cannot run with. An allowed managed
// setting only repeats the managed file, and is dropped.
func ParseArgs(args []string) (Args, error) {
	for _, o := range guc.Options(args) {
		if why, _ := o.Refused(); why != "" {
			return Args{}, fmt.Errorf("read server arguments: %s: %s", o.Form, why)
		}
	}
	// Read-only can only be off here, the default. On the command line that would override PROTOCOL 12.11.
	return sortArgs(args, func(name string) bool { return !guc.IsManaged(name) && name != guc.ReadOnly }), nil
}

// ArgsInPlace parses the arguments of a node in place, which passes every setting on.
func ArgsInPlace(args []string) Args { return sortArgs(args, func(string) bool { return true }) }

func sortArgs(args []string, keeps func(name string) bool) (out Args) {
	for _, o := range guc.Options(args) {
		switch {
		case o.Name == "config_file":
			out.ConfigFile = o.Value
		case o.Name == "hba_file":
			out.HBAFile = o.Value
		case o.Name == "ident_file":
			out.IdentFile = o.Value
		case o.Name == "data_directory":
			out.DataDir = o.Value
		case keeps(o.Name):
			out.Keep = append(out.Keep, o.Args()...)
			if o.Name != "" {
				out.Settings = append(out.Settings, o.Setting)
			}
		}
	}
	return out
}
