// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestMemoryLimit(t *testing.T) {
	const unlimited = "9223372036854771712\n"
	type files = map[string]string
	for _, c := range []struct {
		name, self string
		files      files
		want       int64
	}{
		{"no cgroups", "", nil, 0},
		{"v2", "0::/\n", files{"memory.max": "4096\n", "memory.high": "max\n"}, 4096},
		{"v2 without a limit", "0::/\n", files{"memory.max": "max\n"}, 0},
		{"v2 throttles earlier", "0::/\n", files{"memory.max": "4096\n", "memory.high": "2048\n"}, 2048},
		{"v2 in the host's namespace", "0::/a/b\n", files{"a/b/memory.max": "max\n", "a/memory.max": "4096\n", "c/memory.max": "1\n"}, 4096},
		{"v1", "4:memory:/docker/x\n0::/\n", files{"memory/memory.limit_in_bytes": "4096\n"}, 4096},
		{"v1 without a limit", "4:memory:/\n", files{"memory/memory.limit_in_bytes": unlimited}, 0},
		{"v1 with the host's mount", "4:cpu,memory:/x\n", files{"memory/memory.limit_in_bytes": unlimited, "memory/x/memory.limit_in_bytes": "4096\n"}, 4096},
		{"v1 with a hidden parent", "4:memory:/x\n", files{"memory/memory.limit_in_bytes": unlimited, "memory/memory.stat": "rss 1\nhierarchical_memory_limit 4096\n"}, 4096},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			name = filepath.Join(dir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if got := MemoryLimit(dir, c.self); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func TestAvailableMemory(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"memory.max": "1000\n", "memory.stat": "anon 100\nfile 800\nshmem 200\npagetables 10\nactive_anon 300\n",
		"meminfo": "MemTotal: 4 kB\nMemFree: 1 kB\nMemAvailable: 2 kB\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if own, host := OwnMemory(dir, "0::/\n"), HostMemory(dir); own != (Memory{1000, 690}) || host != (Memory{4096, 2048}) {
		t.Errorf("own %v, host %v", own, host)
	}
}
