// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// StartRegistry runs Debian's docker-registry until the test ends. On a loopback address, Docker uses it without TLS.
func StartRegistry(t *testing.T, address, storage string) {
	t.Helper()
	free, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	if err != nil {
		t.Fatalf("the registry's port is taken: %v", err)
	}
	_ = free.Close()
	program := BashIn(t, ".", nil, "images/unpack docker-registry") + "/usr/bin/docker-registry"
	config := filepath.Join(t.TempDir(), "config.yml")
	text := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %q}}\nhttp: {addr: %q}\n", storage, address)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	server := exec.CommandContext(t.Context(), program, "serve", config)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	err = docker.Wait(Deadline(t, HangTimeout), "the registry", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/v2/", nil)
		if err != nil {
			return err
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		return ErrorIf(res.StatusCode != http.StatusOK, res.Status)
	})
	if err != nil {
		t.Fatal(err)
	}
}
