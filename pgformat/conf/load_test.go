// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

type mapSource map[string]string

func (m mapSource) ReadFile(p string) ([]byte, error) {
	if s, ok := m[p]; ok {
		return []byte(s), nil
	}
	return nil, os.ErrNotExist
}

func (m mapSource) List(dir string) (out []string, err error) {
	for p := range m {
		if filepath.Dir(p) == dir {
			out = append(out, filepath.Base(p))
		}
	}
	return out, nil
}

func TestLoad(t *testing.T) {
	src := mapSource{
		"/p/postgresql.conf": "port=1\ninclude 'a.conf'\ninclude_dir = 'conf.d'\ninclude_if_exists 'none'\n",
		"/p/a.conf":          "port=2\nssl=on\n",
		"/p/conf.d/1.conf":   "jit=off",
		"/p/conf.d/2.conf":   "jit=on",
		"/p/conf.d/x.txt":    "jit=broken",
		"/p/loop.conf":       "include 'loop.conf'",
	}
	got, err := Load(src, "/p/postgresql.conf")
	if err != nil || fmt.Sprint(got) != "map[jit:on port:2 ssl:on]" {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := Load(src, "/p/loop.conf"); err == nil {
		t.Error("a loop was followed")
	}
}
