// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// version is what the control file of the tests leads to.
const version = "PG_18_202506291"

type lab struct {
	*testing.T
	top string
}

func newLab(t *testing.T) lab { return lab{t, t.TempDir()} }

func (l lab) path(name string) string { return filepath.Join(l.top, name) }

func (l lab) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l lab) write(path, text string) {
	l.Helper()
	l.must(os.MkdirAll(filepath.Dir(path), 0o700))
	l.must(os.WriteFile(path, []byte(text), 0o600))
}

// node is a data directory of system 7, as a standby, and its Manager.
func (l lab) node(name string, inc cluster.Incarnation, lost func(string) string) *Manager {
	l.Helper()
	dir := l.path(name)
	control := make([]byte, 8192)
	le := binary.LittleEndian
	le.PutUint64(control, 7)
	le.PutUint32(control[8:], 1800)
	le.PutUint32(control[12:], 202506291)
	le.PutUint32(control[228:], 16<<20) // the size of a segment
	const crcAt = 292                   // of version 1800
	le.PutUint32(control[crcAt:], crc32.Checksum(control[:crcAt], crc32.MakeTable(crc32.Castagnoli)))
	l.write(filepath.Join(dir, "global/pg_control"), string(control))
	l.write(filepath.Join(dir, "PG_VERSION"), "18\n")
	l.write(filepath.Join(dir, "standby.signal"), "")
	l.must(os.MkdirAll(filepath.Join(dir, "pg_tblspc"), 0o700))
	return New(Options{DataDir: dir, Node: cluster.NodeName(name), Incarnation: inc, Lost: lost})
}

// replay does what Postgres does with the record of a new tablespace.
func (l lab) replay(k *Manager, oid uint32, path string) {
	l.Helper()
	l.must(os.MkdirAll(filepath.Join(path, version), 0o700))
	link := filepath.Join(k.opt.DataDir, "pg_tblspc", fmt.Sprint(oid))
	_ = os.Remove(link)
	l.must(os.Symlink(path, link))
}

func (l lab) inspect(k *Manager) Inspection {
	l.Helper()
	s, err := k.Inspect()
	l.must(err)
	return s
}

func (l lab) wantMessage(got, want string) {
	l.Helper()
	if want == "" && got != "" || !strings.Contains(got, want) {
		l.Errorf("got %q, want %q", got, want)
	}
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestMissingDirectoryIsMadeOnAVolume(t *testing.T) {
	l := newLab(t)
	kept, layer := l.path("volume/a/b"), l.path("layer/c")
	k := l.node("pg1", 1, func(path string) string {
		if strings.HasPrefix(path, l.path("layer")) {
			return "is on no volume"
		}
		return ""
	})
	l.must(k.PrepareReplay([]wal.Tablespace{{OID: 16384, Path: kept}, {OID: 16385}}, true))
	if info, err := os.Stat(kept); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("not created: %v %v", info, err)
	}
	l.wantMessage(text(k.PrepareReplay([]wal.Tablespace{{OID: 16384, Path: layer}}, true)), "which does not exist, and that location is on no volume: mount a volume at "+layer)
	if _, err := os.Stat(layer); err == nil {
		t.Error("created outside a volume")
	}
	l.replay(k, 16386, layer) // somebody made it by hand
	l.wantMessage(l.inspect(k).Defect, "tablespace 16386 in "+layer+" is on no volume")
}

func TestTwoNodesInOneDirectory(t *testing.T) {
	l := newLab(t)
	primary, standby := l.node("pg1", 1, nil), l.node("pg2", 2, nil)
	l.must(os.Remove(filepath.Join(primary.opt.DataDir, "standby.signal")))
	shared := l.path("shared")
	l.inspect(primary)
	l.inspect(standby)
	l.replay(primary, 16384, shared)
	l.replay(standby, 16384, shared)
	if s := l.inspect(standby); s.Unfit {
		t.Errorf("%+v", s)
	}
	if o, err := readOwner(shared); err != nil || o != (owner{}) || !standby.claimPending {
		t.Errorf("the standby does not wait for the primary's claim: %+v, %v", o, err)
	}
	// The standby claims the directory before the primary does. The primary's claim still wins.
	l.must(owner{Node: "pg2", Incarnation: 2, System: 7, Tablespace: 16384}.write(Link{Path: shared}))
	if s := l.inspect(standby); s.Unfit || standby.claimPending {
		t.Errorf("%+v", s)
	}
	if s := l.inspect(primary); s.Unfit || !strings.Contains(s.Defect, "pg2 uses the same directory") {
		t.Errorf("the primary: %+v", s)
	}
	if s := l.inspect(standby); !s.Unfit || !strings.Contains(s.Defect, "pg1 uses the same directory") {
		t.Errorf("the standby: %+v", s)
	}
	l.wantMessage(l.inspect(primary).Defect, "")
	l.wantMessage(text(standby.PrepareReplay(nil, true)), "pg1 uses the same directory")
	// After a rewind the standby has the source's owner files, until it claims its directories again.
	own := l.path("own")
	rewound := l.node("pg3", 3, nil)
	l.replay(rewound, 16384, own)
	l.replay(rewound, 16385, own+"/pgquorum.tablespace-16385-1")
	for _, dir := range []string{own, own + "/pgquorum.tablespace-16385-1"} {
		text, err := os.ReadFile(ownerFile(shared))
		l.must(err)
		l.write(ownerFile(dir), string(text))
	}
	l.must(rewound.ReclaimAfterRewind())
	l.must(rewound.PrepareReplay(nil, true))
	l.wantMessage(l.inspect(rewound).Defect, "")
	l.must(os.Rename(standby.opt.DataDir, standby.opt.DataDir+".old-1"))
	l.must(standby.Remove(standby.opt.DataDir + ".old-1"))
	if _, err := os.Stat(filepath.Join(shared, version)); err != nil {
		t.Errorf("the primary's files were deleted with the standby's old directory: %v", err)
	}
}

func TestStaleFilesAreRejected(t *testing.T) {
	l := newLab(t)
	k := l.node("pg1", 1, nil)
	dir := l.path("ts")
	old := filepath.Join(dir, version, "5")
	l.write(filepath.Join(old, "16500"), "old")
	at := time.Now().Add(-time.Hour)
	l.must(os.Chtimes(old, at, at))
	create := []wal.Tablespace{{OID: 16384, Path: dir}}
	l.wantMessage(text(k.PrepareReplay(create, true)), "files of another database in it: move "+filepath.Join(dir, version)+" away")
	l.must(k.PrepareReplay(create, false)) // a primary's own log
	l.inspect(k)
	l.replay(k, 16384, dir)
	for range 2 {
		if s := l.inspect(k); !s.Unfit {
			t.Errorf("a standby that has just replayed into it keeps running: %+v", s)
		}
	}
	l.wantMessage(text(k.PrepareReplay(create, true)), "files of another database")

	fresh := l.path("fresh")
	l.replay(k, 16385, fresh)
	l.write(filepath.Join(fresh, version, "5", "16500"), "new")
	l.must(os.Remove(filepath.Join(k.opt.DataDir, "pg_tblspc/16384")))
	l.wantMessage(l.inspect(k).Defect, "")
	l.must(k.ReclaimAfterRewind())
	l.must(os.Chtimes(filepath.Join(fresh, version, "5"), at, at))
	l.must(k.PrepareReplay([]wal.Tablespace{{OID: 16385, Path: fresh}}, true)) // its own earlier tablespace
	l.must(k.PrepareReplay([]wal.Tablespace{{OID: 16383, Path: fresh}}, true)) // one that was dropped had the same place
	l.replay(k, 16383, fresh)
	l.wantMessage(l.inspect(k).Defect, "")
	l.must(k.PrepareReplay([]wal.Tablespace{{OID: 16383, Path: fresh}, {OID: 16385, Path: fresh}}, true))
	l.must(os.Remove(filepath.Join(k.opt.DataDir, "pg_tblspc/16383")))

	l.inspect(k)
	l.must(os.Remove(filepath.Join(k.opt.DataDir, "pg_tblspc/16385"))) // a restarted standby recreates the link, and is inspected in between
	l.inspect(k)
	l.replay(k, 16385, fresh)
	l.must(os.Chtimes(filepath.Join(fresh, version, "5"), at, at))
	l.wantMessage(l.inspect(k).Defect, "")
}

func TestMissingFiles(t *testing.T) {
	l := newLab(t)
	k := l.node("pg1", 1, nil)
	dir := l.path("ts")
	l.replay(k, 16384, dir)
	none := func() []wal.Tablespace { return nil }
	gone, err := k.Missing(none)
	l.must(err)
	l.wantMessage(gone, "")
	l.must(os.Remove(filepath.Join(dir, version))) // an empty volume in place of the right one
	gone, err = k.Missing(none)
	l.must(err)
	l.wantMessage(gone, "the files of tablespace 16384 are gone")
	gone, err = k.Missing(func() []wal.Tablespace { return []wal.Tablespace{{OID: 16384, Path: dir}} })
	l.must(err)
	l.wantMessage(gone, "")
}

func TestCreateCloneDirAndRemove(t *testing.T) {
	l := newLab(t)
	k := l.node("pg1", 1, func(path string) string {
		if strings.HasPrefix(path, l.path("layer")) {
			return "is on no volume"
		}
		return ""
	})
	home := l.path("ts")
	l.replay(k, 16384, home)
	l.inspect(k)
	place := func(oid uint32, source, want string) string {
		t.Helper()
		got, err := k.CreateCloneDir(oid, source)
		if err != nil || got != want {
			t.Errorf("tablespace %d of %s goes to %s, want %s: %v", oid, source, got, want, err)
		}
		return got
	}
	one := place(16384, "/somewhere/else", home+"/pgquorum.tablespace-16384-1")
	place(16384, "/somewhere/else", home+"/pgquorum.tablespace-16384-2")
	place(16385, "/not/here", k.opt.DataDir+".tablespace-16385-1")
	l.must(os.Mkdir(l.path("layer"), 0o700))
	place(16386, l.path("layer"), k.opt.DataDir+".tablespace-16386-1")
	place(16387, home+"/pgquorum.tablespace-16387-5", home+"/pgquorum.tablespace-16387-1") // the source is a clone itself

	theirs := l.path("theirs")
	l.must(os.Mkdir(theirs, 0o700))
	l.must(owner{Node: "pg2", Incarnation: 2, System: 7, Tablespace: 16388}.write(Link{Path: theirs}))
	place(16388, theirs, k.opt.DataDir+".tablespace-16388-1")

	// The clone takes the old directory's place. The old one's tablespace files are deleted with it, and nothing else.
	old := k.opt.DataDir + ".old-1"
	l.must(os.Rename(k.opt.DataDir, old))
	l.node("pg1", 1, nil)
	l.replay(k, 16384, one)
	l.write(filepath.Join(home, "PG_15_202209061/5/1"), "of another version")
	l.must(k.Remove(old))
	for path, want := range map[string]bool{
		filepath.Join(home, version): false, filepath.Join(one, version): true, filepath.Join(home, "PG_15_202209061/5/1"): true,
	} {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s is there: %t", path, err == nil)
		}
	}
	l.must(os.RemoveAll(filepath.Join(k.opt.DataDir, "pg_tblspc/16384")))
	l.must(os.Remove(filepath.Join(one, version)))
	k.known = map[Link]bool{{16384, one}: true}
	l.inspect(k)
	if _, err := os.Stat(one); err == nil {
		t.Error("the empty directory of a dropped tablespace stays")
	}
}
