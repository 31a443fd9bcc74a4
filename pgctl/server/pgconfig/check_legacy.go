// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// Changed settings are tried by a dry start, which is `postgres -C` on a copy of the files. Before Postgres 15 that
// only parses them: it loads no library or certificate, and does not compare settings with each other.

// checkBeyondParsing finds the usual reasons for a failed start that dryStart misses on Postgres 14.
func (m *Manager) checkBeyondParsing(user map[string]string, changed []string) error {
	if missing := m.server.MissingLibraries(user); len(missing) > 0 && slices.Contains(changed, "shared_preload_libraries") {
		return errors.New("this image lacks the library " + strings.Join(missing, ", ") + ": use an image that has it, or leave it out")
	}
	reserved, _ := guc.Int(user["superuser_reserved_connections"])
	if all := conf.LimitOn(m.server.Major(), "max_connections", user["max_connections"]); reserved > 0 && reserved >= all {
		return fmt.Errorf("superuser_reserved_connections (%d) must be less than max_connections (%d)", reserved, all)
	}
	for _, name := range tlsFileSettings {
		if user[name] == "" || !slices.Contains(changed, name) {
			continue
		}
		f, err := os.Open(m.resolveInDataDir(user[name]))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		_ = f.Close()
	}
	return nil
}
