// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The container's command holds options for postgres, as with the official image. They are checked before anything
// starts, because some would break failover, and a missing configuration file would only show when Postgres fails.

// validateArgs checks the arguments for the server.
func (p *parser) validateArgs(args []string) {
	if len(args) > 0 && args[0] == "postgres" {
		args = args[1:]
	}
	p.cfg.Args = slices.Clone(args)
	if p.cfg.InPlace { // no failover depends on them, and Postgres reports a missing file
		return
	}
	if HasOtherMode(args) {
		p.problems = append(p.problems, Problem{
			Variable: "argument " + args[0], Rule: "a member of a cluster cannot run in this mode",
			Fix: "use a container without PGQUORUM_PEERS",
		})
		return
	}
	options := guc.Options(args)
	if p.cfg.Prestart == "" { // otherwise that command, which runs before Postgres, may yet write the files
		p.problems = append(p.problems, p.cfg.missingFiles(p.readFile)...)
	}
	for _, o := range options {
		// An option is refused if it overrides a setting that the cluster must control. Form is the option as it was
		// written.
		if why, fix := o.Refused(); why != "" {
			p.problems = append(p.problems, Problem{Variable: "argument " + o.Form, Rule: why, Fix: fix})
		}
	}
}

// HasOtherMode reports whether the arguments of postgres begin with a mode in which it is no postmaster.
func HasOtherMode(args []string) bool {
	return len(args) > 0 && slices.Contains([]string{"--single", "--boot", "--check", "--describe-config"}, args[0])
}

// ServerPort returns the port of Postgres: the last one on the command line, else PGPORT, else 5432. A port set in
// postgresql.conf is only known once the server runs.
func (c Config) ServerPort() int {
	for _, o := range slices.Backward(guc.Options(c.Args)) {
		if n, err := strconv.Atoi(o.Value); o.Name == "port" && err == nil {
			return n
		}
	}
	if c.Postgres.Port != 0 {
		return c.Postgres.Port
	}
	return 5432
}

// CheckFiles returns an error if the command line names a configuration file that does not exist. Parse checks this
// too, unless PGQUORUM_PRESTART may still write the file.
func (c Config) CheckFiles(readFile func(string) ([]byte, error)) error {
	if missing := c.missingFiles(readFile); len(missing) > 0 {
		return &Error{missing}
	}
	return nil
}

// missingFiles reports the unreadable configuration files that the command line names. Postgres would not start, or
// would run with other settings than its peers. Files in the data directory may be missing: they come with the data.
func (c Config) missingFiles(readFile func(string) ([]byte, error)) []Problem {
	named := make(map[string]guc.Option) // the last one counts
	for _, o := range guc.Options(c.Args) {
		named[o.Name] = o
	}
	// -D names the directory of the configuration.
	if s, ok := named["data_directory"]; ok && named["config_file"].Value == "" {
		s.Value = filepath.Join(s.Value, "postgresql.conf")
		named["config_file"] = s
	}
	var missing []Problem
	for _, name := range []string{"config_file", "hba_file", "ident_file"} {
		s := named[name]
		if s.Value == "" || Inside(s.Value, c.Postgres.DataDir) {
			continue
		}
		if _, err := readFile(s.Value); err != nil && !errors.Is(err, bounded.ErrTooLarge) {
			missing = append(missing, Problem{
				Variable: "argument " + s.Form, Rule: fmt.Sprintf("%s cannot be read: %v", s.Value, withoutPath(err)),
				Fix: "mount it, or build it into the image; if the base image's entrypoint writes it at each start, have PGQUORUM_PRESTART do that" +
					" (docs/reference/images.md), because a member of a cluster does not run that entrypoint",
			})
		}
	}
	return missing
}

// withoutPath strips the file name from a *fs.PathError.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
