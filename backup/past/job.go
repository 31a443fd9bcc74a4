// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
)

// The commands dump --at, copy and restore all need the data as it was at a target, a point in the past. This file has
// their two common steps: find the base backup and the WAL that lead there, and recover them into a directory. A backup
// of an older major version needs a kit: the binaries of an older image, saved on the node's volume.

// Job is what every use of the past needs.
type Job struct {
	Search   backup.Search
	Children *proc.Children
	Env      []string // of Postgres' programs
	Programs Programs
}

// Programs says where the binaries of Postgres are.
type Programs struct {
	BinDir   string
	Major    int    // of those in BinDir; zero: unknown
	StateDir string // may have a kit of an older version

	DataMajor int // of the node's data, which chooses pg_dump; zero: there is none
}

func (p Programs) forMajor(major int) (kit.Programs, error) {
	if major == p.Major || p.Major == 0 {
		return kit.Programs{Bin: p.BinDir}, nil
	}
	found, err := kit.Find(p.StateDir, major)
	if err != nil {
		return found, fmt.Errorf("the backup is from Postgres %d, and this image has %d: use an image with %[1]d", major, p.Major)
	}
	return found, nil
}

// flagWords turn the remedies for PGQUORUM_RESTORE into those for a command.
var flagWords = strings.NewReplacer("set PGQUORUM_RESTORE=", "use --at ", "PGQUORUM_RESTORE=", "--at ", "PGQUORUM_RESTORE", "--at")

// Explain is the text of an error for the user of a command.
func Explain(err error) string { return flagWords.Replace(err.Error()) }

// find locates a target, and checks that it can be restored into dir, which must exist.
func (j *Job) find(ctx context.Context, target backup.RecoveryTarget, dir string) (backup.Found, error) {
	j.Search.Spool = filepath.Join(dir, "pgquorum_search")
	found, err := j.Search.Find(ctx, target)
	if err == nil {
		_, err = j.Programs.forMajor(found.Line.Postgres)
	}
	if err == nil {
		err = checkSpace(dir, found.PeakBytes)
	}
	return found, err
}

// disableSubscriptions keeps a copy from taking the changes that are meant for the original.
const disableSubscriptions = "UPDATE pg_subscription SET subenabled = false WHERE subenabled\n"

// restore fills dir with cleanly shut down data of the target. The caller deletes it after an error.
func (j *Job) restore(ctx context.Context, found backup.Found, dir string) (*dataDir, error) {
	d, err := j.dataDir(dir, found.Line.Postgres)
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	found.Steps = j.Search.Steps
	return d, restored.WhileSpaceLasts(ctx, func() error { return checkSpace(dir, 0) }, func(ctx context.Context) error {
		// The role with OID 10 is the superuser that initdb has made, whatever its name.
		out, err := found.Replay(ctx, &d.Dir, self, disableSubscriptions+restored.SelectNames("rolname", "pg_authid WHERE oid = 10"))
		d.superuser = cmp.Or(restored.ParseNames(out)...)
		return err
	})
}
