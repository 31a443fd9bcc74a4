// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

func open(t *testing.T, path string) Dir {
	t.Helper()
	d, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func newDir(t *testing.T) Dir {
	path := t.TempDir()
	pgtest.WritePageFormat(t, path, 1)
	return open(t, path)
}

func scanAll(t *testing.T, d Dir) (invalid cluster.Pages) {
	t.Helper()
	if err := d.Scan(Cursor{}, 64, func(s Step) error { invalid = append(invalid, s.Invalid...); return nil }); err != nil {
		t.Fatal(err)
	}
	return invalid
}

func TestScan(t *testing.T) {
	d := newDir(t)
	for file := range strings.FieldsSeq(`base/5/10.2 base/5/11_init global/12 pg_tblspc/7/PG_18_0/5/13
		base/5/11 base/5/11.1 base/5/10_fsm base/5/10_vm base/5/t3_14 base/5/10.bak base/5/pg_internal.init base/pgsql_tmp/15 pg_tblspc/7/PG_17_0/5/13`) {
		pgtest.Overwrite(t, filepath.Join(d.Path, file), 2, slices.Concat(pgtest.EmptyPage(1), pgtest.GarbagePage()))
	}
	want := cluster.Pages{{File: "base/5/10", Block: 35}, {File: "base/5/11_init", Block: 3}, {File: "global/12", Block: 3}, {File: "pg_tblspc/7/PG_18_0/5/13", Block: 3}}
	total, err := d.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Overwrite(t, d.Path+"/global/12", 4, []byte("a page that is being appended"))
	if got := scanAll(t, d); !slices.Equal(got, want) {
		t.Errorf("found %v", []cluster.Page(got))
	}
	var resumed Step
	for err = io.EOF; errors.Is(err, io.EOF); {
		err = d.Scan(resumed.Next, 3, func(s Step) error {
			resumed = Step{s.Next, resumed.Bytes + s.Bytes, append(resumed.Invalid, s.Invalid...)}
			return io.EOF
		})
	}
	if err != nil || resumed.Bytes != total || !slices.Equal(resumed.Invalid, want) {
		t.Errorf("interrupted after each read: %+v of %d bytes, %v", resumed, total, err)
	}
}

func TestScanWhileFilesGo(t *testing.T) {
	d := newDir(t)
	for _, file := range []string{"base/5/10", "base/5/11", "base/6/10"} {
		pgtest.Overwrite(t, filepath.Join(d.Path, file), 3, pgtest.GarbagePage())
	}
	steps := 0
	err := d.Scan(Cursor{}, 1, func(Step) error {
		steps++
		return errors.Join(os.Truncate(d.Path+"/base/5/10", 0), os.RemoveAll(d.Path+"/base"))
	})
	if err != nil || steps != 1 {
		t.Errorf("%d steps, %v", steps, err)
	}
}

// TestReadsOnlyRelations: the name may come from a line that a client has put into the log.
func TestReadsOnlyRelations(t *testing.T) {
	d := newDir(t)
	for _, file := range []string{"pg_xact/0000", "base/5/../../10", "base/5/10.1"} {
		pgtest.Overwrite(t, filepath.Join(d.Path, file), 0, pgtest.GarbagePage())
		if r, err := d.Read(cluster.Page{File: file}); r.Invalid || err != nil {
			t.Errorf("%s: %+v, %v", file, r, err)
		}
	}
}

func TestCheckCopy(t *testing.T) {
	for name, c := range map[string]struct {
		onDisk  []byte
		invalid int
		fails   bool
	}{
		"damaged":                 {pgtest.GarbagePage(), 1, false},
		"written meanwhile":       {pgtest.EmptyPage(101), 0, false},
		"truncated meanwhile":     {nil, 0, false},
		"damaged only on its way": {pgtest.EmptyPage(99), 0, true},
	} {
		d := newDir(t)
		pgtest.Overwrite(t, d.Path+"/base/5/10.1", 1, c.onDisk)
		got, err := d.CheckCopy("base/5/10.1", bytes.NewReader(slices.Concat(pgtest.EmptyPage(1), pgtest.GarbagePage())), 100)
		if len(got) != c.invalid || (err != nil) != c.fails {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func TestEncryptedPagesAreLeftAlone(t *testing.T) {
	d := newDir(t)
	os.Mkdir(d.Path+"/pg_tde", 0o700)
	if _, err := Open(d.Path); !errors.Is(err, ErrUnsupported) {
		t.Error(err)
	}
}
