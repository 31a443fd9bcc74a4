// SPDX-License-Identifier: Apache-2.0

package guc

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Two questions about a setting: whether its value may appear where no password is asked for, as in the status, and
// whether the cluster copies it to all nodes.

// harmlessValue matches values that hold no secret: numbers with a unit, and booleans.
var harmlessValue = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(-?[0-9.]+ ?(B|kB|MB|GB|TB|us|ms|s|min|h|d)?|(?i:on|off|true|false|yes|no))$`)
})

// publicSettings are the other settings whose values may be shown. Any other could hold a password, as archive_command
// does.
var publicSettings = []string{
	"archive_mode", "client_encoding", "cluster_name", "datestyle", "default_text_search_config", "default_toast_compression", "default_transaction_isolation",
	"dynamic_shared_memory_type", "huge_pages", "intervalstyle", "io_method", "lc_messages", "lc_monetary", "lc_numeric", "lc_time", "listen_addresses",
	"log_destination", "log_error_verbosity", "log_min_error_statement", "log_min_messages", "log_statement", "log_timezone", "password_encryption",
	"recovery_prefetch", "shared_memory_type", "shared_preload_libraries", "synchronous_commit", "synchronous_standby_names", "timezone",
	"wal_compression", "wal_level", "wal_sync_method",
}

// IsPublic reports whether a value cannot be a secret, and may be shown to anybody.
func IsPublic(name, value string) bool {
	name = strings.ToLower(name)
	// Users choose the names with a dot themselves, so even a number there may be a secret.
	return value == "" || slices.Contains(publicSettings, name) || (harmlessValue().MatchString(value) && !strings.Contains(name, "."))
}

// perNodeSettings say where one server listens and where its files are.
var perNodeSettings = []string{"config_file", "data_directory", "external_pid_file", "hba_file", "ident_file", "listen_addresses", "port", "unix_socket_directories"}

// IsReplicated reports whether the cluster replicates a setting: all but those of one node, and pgquorum's own.
func IsReplicated(name string) bool {
	return !slices.Contains(perNodeSettings, name) && !IsManaged(name) && name != "pgquorum.synchronous_commit"
}
