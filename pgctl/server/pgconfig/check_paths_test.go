// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// lenientServer accepts all settings, as `postgres -C` accepts any path.
type lenientServer struct{ muteServer }

func (*lenientServer) Major() int                        { return 18 }
func (*lenientServer) PinnedSettings() map[string]string { return nil }
func (*lenientServer) Run(context.Context, []string, func(string)) (string, bool, error) {
	return "", false, nil
}
func (*lenientServer) Query(context.Context, string) ([][]string, error) {
	return [][]string{{"f", "f", "f", "f"}}, nil
}
func (s *lenientServer) Connect(context.Context, Login) (Session, error) {
	return Session{s.Query, func() {}}, nil
}

// TestVerdictIsRenewed: a path vanishes and returns, and no setting changes (PROTOCOL 21.7.a).
func TestVerdictIsRenewed(t *testing.T) {
	for name, value := range map[string]string{"log_directory": "mount/log", "unix_socket_directories": "DIR/mount", "ssl_ca_file": "mount"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			m := New(&lenientServer{muteServer{pid: 1}}, Options{
				DataDir: dir, RunDir: t.TempDir(), Dir: t.TempDir(), Incarnation: 1, Log: slog.New(slog.DiscardHandler), Save: durable.Replace,
				Certificate: func() Certificate { return Certificate{} }, LoginTimeout: func() time.Duration { return time.Second },
				Space: func() (cluster.Space, error) { return cluster.Space{}, errors.ErrUnsupported },
			})
			defer m.Close()
			pgtest.WritePageFormat(t, dir, 1)
			settings := "logging_collector = on\nssl = on\n" + name + " = '" + strings.Replace(value, "DIR", dir, 1) + "'\n"
			for file, text := range map[string]string{"postgresql.conf": settings, "pg_hba.conf": "", "pg_ident.conf": ""} {
				pgtest.Overwrite(t, m.dataFile(file), 0, []byte(text))
			}
			m.SetCluster(confsync.Cluster{})
			synctest.Test(t, func(t *testing.T) {
				after := func(err error, valid bool) {
					t.Helper()
					time.Sleep(recheckInterval)
					m.Sync(t.Context())
					if c := &m.config; err != nil || c.failures > 0 || (c.invalid == "") != valid || !valid && !strings.Contains(c.invalid, name) {
						t.Fatalf("the verdict is %q after %d failed rounds: %v", c.invalid, c.failures, err)
					}
				}
				after(os.Mkdir(dir+"/mount", 0o700), true)
				after(os.Remove(dir+"/mount"), false)
				after(os.Mkdir(dir+"/mount", 0o700), true)
			})
		})
	}
}
