// SPDX-License-Identifier: Apache-2.0

package departure

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/volume/origin"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func ended(t *testing.T) (root, state string, r *Record) {
	root = t.TempDir()
	for _, name := range []string{"data/global/pg_control", "state/identity.json", "state/raft/log", "state/diverged/rows"} {
		path := filepath.Join(root, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	return root, root + "/state", &Record{End: cluster.Demotion{Cluster: "0123456789", Left: true}, Step: StepEnded, DataDir: root + "/data"}
}

func expectFiles(t *testing.T, root string, want map[string]bool) {
	t.Helper()
	for name, there := range want {
		if _, err := os.Stat(filepath.Join(root, name)); there != (err == nil) {
			t.Errorf("%s: want %t, got %v", name, there, err)
		}
	}
}

// TestSpareRemovedBeforeItsLastStep: pgquorum leave returns when the last primary is done, and its user removes the
// containers at once. The next one on a spare volume belongs to a new cluster.
func TestSpareRemovedBeforeItsLastStep(t *testing.T) {
	_, state, r := ended(t)
	r.Container = "first"
	must(t, r.Finish(t.Context(), state, "second", nil))
	if r.Returns("first") || !r.Returns("second") {
		t.Errorf("only the container that has seen the end stays idle: %+v", r)
	}
}

func TestEveryStepResumes(t *testing.T) {
	root, state, r := ended(t)
	r.Home = &origin.Origin{Dir: root}
	attempt := func(clean Cleaner, want Step) {
		t.Helper()
		failure := r.Finish(t.Context(), state, "first", clean)
		var err error
		if r, err = Load(state); err != nil || r.Step != want || (r.Failure == "") != (want == StepDone) {
			t.Fatalf("want %s, got %+v, %v, %v", want, r, failure, err)
		}
		if r.Returns("first") || r.Returns("second") != (want == StepDone) {
			t.Errorf("only a new container returns, and only after the last step: %+v", r)
		}
	}
	attempt(func(context.Context, string) ([]string, error) { return nil, errors.New("killed") }, StepEnded)
	must(t, os.Mkdir(root+"/global", 0o700))
	attempt(func(context.Context, string) ([]string, error) { return []string{"a role"}, nil }, StepCleaned)
	must(t, os.Remove(root+"/global"))
	unsaved := *r
	attempt(nil, StepDone)
	r = &unsaved // killed before the last write
	if attempt(nil, StepDone); len(r.Notes) != 2 {
		t.Errorf("notes: %q", r.Notes)
	}
	expectFiles(t, root, map[string]bool{"global/pg_control": true, "state/diverged/rows": true, "data": false, "state/raft": false, "state/identity.json": false})
}

func TestSpareCopyIsSetAside(t *testing.T) {
	root, state, r := ended(t)
	must(t, r.Finish(t.Context(), state, "first", nil))
	expectFiles(t, root, map[string]bool{"data/global/pg_control": true})
	for range 2 { // killed before the last rename
		must(t, r.Save(state))
		_, err := r.Return(state)
		must(t, err)
	}
	expectFiles(t, root, map[string]bool{"data.left-01234567/global/pg_control": true, "data/global": false, "state/raft": false, "state/" + recordFile: false})
	if end, err := LastEnd(state); err != nil || end == nil || *end != r.End {
		t.Errorf("a member that has missed the end is told %+v, %v", end, err)
	}
}

func TestForcedDepartureEndsNoOtherNode(t *testing.T) {
	_, state, r := ended(t)
	r.End.MayLose = true
	must(t, r.Save(state))
	if end, err := LastEnd(state); end != nil || err != nil {
		t.Errorf("%+v, %v", end, err)
	}
}
