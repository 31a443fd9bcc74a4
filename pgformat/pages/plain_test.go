// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

func TestCheckPlain(t *testing.T) {
	good, garbage := pgtest.EmptyPage(1), pgtest.GarbagePage()
	binary.LittleEndian.PutUint16(good[atLayout:], Size|4)
	long := slices.Concat(slices.Repeat(good, 130), garbage)
	for _, c := range []struct {
		file    string
		content []byte
		want    string
	}{
		{"base/5/11.2", slices.Concat(good, zeroPage[:]), ""},
		{"base/5/t3_11_fsm", good, ""},
		{"base/5/11", nil, ""},
		{"base/5/pg_internal.init.7", garbage, ""},
		{"base/pgsql_tmp/pgsql_tmp1.0", garbage, ""},
		{"pg_tblspc/7/PG_17_0/5/11", garbage, ""},
		{"orioledb_data/5/11", garbage, ""},

		{"base/5/11", long, "block 130 of"},
		{"global/11", garbage, "block 0 of"},
		{"base/5/11_vm", garbage, "block 0 of"},
		{"base/5/t3_11", garbage, "block 0 of"},
		{"pg_tblspc/7/PG_18_0/5/11", garbage, "block 0 of"},
		{"base/5/engine/11", garbage, "block 0 of"},
		{"base/5/11", pgtest.EmptyPage(1), "another format"},
		{"base/5/11", slices.Concat(good, good[:4096]), "whole pages"},
		{"base/5/11_keys", good, "not a file of a table"},
	} {
		d := newDir(t)
		pgtest.Overwrite(t, filepath.Join(d.Path, "base/5/10"), 0, good)
		space := t.TempDir()
		if err := errors.Join(os.Mkdir(filepath.Join(d.Path, "pg_tblspc"), 0o700), os.Mkdir(filepath.Join(space, "PG_18_0"), 0o700),
			os.Symlink(space, filepath.Join(d.Path, "pg_tblspc/7"))); err != nil {
			t.Fatal(err)
		}
		pgtest.Overwrite(t, filepath.Join(d.Path, c.file), 0, c.content)
		err := d.CheckPlain(t.Context(), func(int64) {})
		if (err == nil) != (c.want == "") || err != nil && (!strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), c.file)) {
			t.Errorf("%s: %v, want %q", c.file, err, c.want)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if d.CheckPlain(ctx, func(int64) {}) == nil {
			t.Errorf("%s: a cancelled check passes", c.file)
		}
	}
}
