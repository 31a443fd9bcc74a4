// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// A reload survives a log directory or a certificate that cannot be opened, but the next start fails, perhaps months
// later. The dry start that tries changed settings (`postgres -C` on a copy) does not open all of them either. So this
// file checks the access to such paths (PROTOCOL 21.7.a).

// neededPath is a file or directory without which Postgres does not start.
type neededPath struct {
	setting, path string
	access        uint32
	created       bool // Postgres creates it, but not its parent
}

const writableDir = unix.W_OK | unix.X_OK

// neededPaths lists what a start opens and dryStart may not: that ends before the log and the sockets, and where it only
// parses, before the certificates. tls is the default of ssl.
func neededPaths(user map[string]string, tls bool) (all []neededPath) {
	if guc.On(user["logging_collector"]) {
		dir := cmp.Or(user["log_directory"], "log")
		all = append(all, neededPath{"log_directory", dir, writableDir, true})
		if sub := filepath.Dir(user["log_filename"]); sub != "." && !strings.Contains(sub, "%") {
			all = append(all, neededPath{"log_filename", filepath.Join(dir, sub), writableDir, false})
		}
	}
	for dir := range strings.SplitSeq(user["unix_socket_directories"], ",") {
		if dir = strings.Trim(dir, "\t \""); filepath.IsAbs(dir) {
			all = append(all, neededPath{"unix_socket_directories", dir, writableDir, false})
		}
	}
	if value, set := user["ssl"]; set {
		tls = guc.On(value)
	}
	for _, name := range tlsFileSettings {
		// Postgres starts without the other two.
		if tls && user[name] != "" && name != "ssl_crl_dir" && name != "ssl_dh_params_file" {
			all = append(all, neededPath{name, user[name], unix.R_OK, false})
		}
	}
	return all
}

// checkPaths returns why a start could not use a path that the settings name. This process has the user of Postgres.
func (m *Manager) checkPaths(user map[string]string) error {
	for _, p := range neededPaths(user, m.ReplTLS) {
		path := filepath.Clean(m.resolveInDataDir(p.path))
		if p.created && !fsinfo.HasEntry(path) {
			path = filepath.Dir(path)
		}
		if err := unix.Access(path, p.access); err != nil {
			return fmt.Errorf("a start could not use %q for %s: %w", p.path, p.setting, err)
		}
	}
	return nil
}
