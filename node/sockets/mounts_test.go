// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/mounts"
)

// TestOfferMounts: when a gateway goes on with its start, every node that runs has read its file (PROTOCOL 16.40.a).
func TestOfferMounts(t *testing.T) {
	dir, err := os.MkdirTemp("", "mounts") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	nodes, log := Nodes{Dir: dir + "/nodes"}, slog.New(slog.DiscardHandler)
	mounted, newer := dir+"/pg_hba.conf", dir+"/newer"
	err = errors.Join(os.WriteFile(mounted, []byte("old"), 0o600), os.WriteFile(newer, []byte("new"), 0o600), os.MkdirAll(nodes.Dir+"/stopped", 0o700))
	if err != nil {
		t.Fatal(err)
	}
	applied := make(chan string, 2)
	for _, name := range []cluster.NodeName{"db1", "db2"} {
		if err := os.Mkdir(filepath.Join(nodes.Dir, string(name)), 0o700); err != nil {
			t.Fatal(err)
		}
		ln, err := net.Listen("unix", nodes.path(name, MountSocket))
		if err != nil {
			t.Fatal(err)
		}
		r := MountReceiver{Renewed: new(mounts.Renewed), Log: log}
		r.Points = func() ([]string, error) { return []string{dir + "/only the node's", mounted}, nil }
		r.Apply = func(context.Context) error {
			text, err := r.Renewed.ReadFile(mounted)
			applied <- string(text)
			return err
		}
		go r.Serve(t.Context(), ln)
	}
	nodes.offerMounts(t.Context(), func(point string) *os.File {
		if point != mounted {
			return nil
		}
		f, _ := os.Open(newer)
		return f
	}, log)
	if len(applied) != 2 {
		t.Fatalf("%d nodes have applied their rules", len(applied))
	}
	if first, second := <-applied, <-applied; first != "new" || second != "new" {
		t.Errorf("the nodes have read %q and %q", first, second)
	}
}
