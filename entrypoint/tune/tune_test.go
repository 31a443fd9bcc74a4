// SPDX-License-Identifier: Apache-2.0

package tune

import (
	"log/slog"
	"strings"
	"testing"
)

func TestFor(t *testing.T) {
	for _, c := range []struct {
		name      string
		container Container
		want      string // shared_buffers, effective_cache_size, work_mem, maintenance_work_mem, autovacuum_work_mem
		logged    string
	}{
		{"tiny", Container{Limit: 64 * mb, Host: 8 * gb, Shm: 64 * mb}, "16MB 48MB 1MB 8MB 4MB", `limit"`},
		{"small", Container{Limit: 256 * mb, Host: 8 * gb, Shm: 64 * mb}, "48MB 144MB 1MB 12MB 6MB", "shared_buffers=48MB"},
		{"small with helpers", Container{Limit: 256 * mb, Host: 8 * gb, Helpers: 2}, "32MB 96MB 1MB 8MB 4MB", "memory_mb=256"},
		{"medium", Container{Limit: 4 * gb, Host: 8 * gb, Shm: gb}, "1008MB 3024MB 15MB 252MB 126MB", `limit"`},
		{"Docker's /dev/shm", Container{Limit: 4 * gb, Host: 8 * gb, Shm: 64 * mb}, "1008MB 3024MB 4MB 32MB 126MB", "shm_size"},
		{"many clients", Container{Limit: 4 * gb, User: map[string]string{"max_connections": "500"}}, "1008MB 3024MB 3MB 252MB 126MB", `limit"`},
		{"bad max_connections", Container{Limit: 4 * gb, User: map[string]string{"max_connections": "0"}}, "1008MB 3024MB 15MB 252MB 126MB", `limit"`},
		{"own buffers", Container{Limit: 4 * gb, User: map[string]string{"shared_buffers": "2.5 GB"}}, "1008MB 3024MB 7MB 252MB 126MB", `limit"`},
		{"initdb's buffers", Container{Limit: 4 * gb, User: map[string]string{"shared_buffers": "128MB"}}, "1008MB 3024MB 15MB 252MB 126MB", `limit"`},
		{"large", Container{Limit: 256 * gb, Host: 256 * gb}, "65520MB 196560MB 256MB 2048MB 1024MB", `limit"`},
		{"no limit", Container{Host: 16 * gb}, "1008MB 3024MB 15MB 252MB 126MB", "a quarter of the host's"},
		{"limit above the host's memory", Container{Limit: 64 * gb, Host: 16 * gb}, "1008MB 3024MB 15MB 252MB 126MB", "a quarter of the host's"},
		{"unknown", Container{}, "", "has no effect"},
	} {
		p := For(c.container)
		var values []string
		for _, s := range p.Settings {
			values = append(values, s.Value)
		}
		var log strings.Builder
		p.log(slog.New(slog.NewTextHandler(&log, nil)))
		if got := strings.Join(values, " "); got != c.want || !strings.Contains(log.String(), c.logged) || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("%s: got %s, want %s; log: %s", c.name, got, c.want, &log)
		}
	}
}
