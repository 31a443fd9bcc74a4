// SPDX-License-Identifier: Apache-2.0

package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func put(key, value string) cluster.StoreCommand {
	return cluster.StoreCommand{Key: key, Value: value}
}

func ifVersion(version uint64, c cluster.StoreCommand) cluster.StoreCommand {
	c.If = &version
	return c
}

func TestVersions(t *testing.T) {
	var s Store
	gone := cluster.StoreCommand{Key: "lock", Delete: true}
	for i, step := range []struct {
		c    cluster.StoreCommand
		want error
		has  string
	}{
		{gone, VersionError(0), ""},
		{ifVersion(0, put("lock", "a")), nil, "a 11"},
		{ifVersion(0, put("lock", "b")), VersionError(11), "a 11"},
		{ifVersion(9, put("lock", "b")), VersionError(11), "a 11"},
		{cluster.StoreCommand{}, nil, "a 11"}, // a read
		{ifVersion(11, put("lock", "b")), nil, "b 15"},
		{ifVersion(11, gone), VersionError(15), "b 15"},
		{ifVersion(15, gone), nil, ""},
		{ifVersion(15, put("lock", "c")), VersionError(0), ""},
		{put("lock", "c"), nil, "c 19"},
		{put("lock", ""), nil, " 20"},
	} {
		_, err := s.Apply(uint64(10+i), step.c)
		e, missing := s.Get("lock")
		has := ""
		if missing == nil {
			has = fmt.Sprint(e.Value, " ", e.Version)
		}
		if !errors.Is(err, step.want) || has != step.has {
			t.Errorf("step %d: %v, and the store has %q; want %v and %q", i, err, has, step.want, step.has)
		}
	}
}

// TestFull: the store never holds more than its bound, and a delete frees space.
func TestFull(t *testing.T) {
	var s Store
	large := strings.Repeat("x", MaxValue)
	n := 0
	for ; ; n++ {
		if _, err := s.Apply(uint64(n+1), put(fmt.Sprint(n), large)); errors.Is(err, ErrFull) {
			break
		} else if err != nil || n > MaxTotalSize/MaxValue {
			t.Fatalf("put %d: %v", n, err)
		}
	}
	if n < 60 {
		t.Errorf("full after %d values", n)
	}
	if _, err := s.Apply(1000, put("0", large)); err != nil {
		t.Errorf("a value of the same length: %v", err)
	}
	var again Store
	if err := again.Restore(s.Encode()); err != nil {
		t.Fatal(err)
	}
	for _, s := range []*Store{&s, &again} {
		if _, err := s.Apply(1001, put("new", large)); !errors.Is(err, ErrFull) {
			t.Errorf("put into the full store: %v", err)
		}
		_, _ = s.Apply(1002, cluster.StoreCommand{Key: "1", Delete: true})
		if _, err := s.Apply(1003, put("new", large)); err != nil {
			t.Errorf("put after a delete: %v", err)
		}
	}
}

func TestSnapshot(t *testing.T) {
	var s, again, next Store
	if b := s.Encode(); b != nil { // programs from before the store read such a snapshot
		t.Errorf("an empty store is written as %s", b)
	}
	_, _ = s.Apply(7, put("b", "line\nbreak"))
	_, _ = s.Apply(8, cluster.StoreCommand{Key: "a", TTLMS: 5})
	if b := s.Encode(); strings.Contains(string(b), "\n") || again.Restore(b) != nil || !slices.Equal(again.List(""), s.List("")) || len(again.List("")) != 2 {
		t.Errorf("%s is read as %v", b, again.List(""))
	}
	if err := next.Restore(s.Recovered()); err != nil {
		t.Fatal(err)
	}
	if e, err := next.Apply(2, put("b", "new")); err != nil || e.Version <= 8 {
		t.Errorf("after a recovery, whose log restarts, a put gives %+v, %v", e, err)
	}
	if err := again.Restore([]byte("{")); err == nil {
		t.Error("nonsense was read")
	}
}
