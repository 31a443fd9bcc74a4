// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import "context"

// Harm is a shell command that damages block 3 of the file $f.
type Harm string

// The kinds of damage that Postgres notices when it reads the page. BASE_BACKUP notices only the first.
const (
	ChangedByte  Harm = `dd if=$f bs=1 skip=30000 count=1 | LC_ALL=C tr '\0-\377' '\1-\377\0' | dd of=$f bs=1 seek=30000 conv=notrunc`
	GarbagePage  Harm = `yes garbage | dd of=$f bs=8192 seek=3 count=1 iflag=fullblock conv=notrunc`
	ZeroedSector Harm = `dd if=/dev/zero of=$f bs=512 seek=48 count=1 conv=notrunc`
)

// CreateColdTable creates a table of 20000 rows with a primary key, which these nodes have on disk and will not write again.
func (tc *Cluster) CreateColdTable(name string, nodes ...string) {
	tc.T.Helper()
	p := tc.PrimaryNode()
	tc.MustSQL(p, "create table "+name+" (i int primary key) with (autovacuum_enabled = off)")
	tc.MustSQL(p, "insert into "+name+" select generate_series(1, 20000)")
	tc.MustSQL(p, "vacuum freeze "+name)
	end := tc.MustSQL(p, "select pg_current_wal_insert_lsn()")
	tc.MustSQL(p, "checkpoint")
	for _, node := range nodes {
		tc.Eventually(node+" has "+name+" on disk", func(context.Context) error {
			tc.MustSQL(node, "checkpoint")
			return ErrorIf(tc.MustSQL(node, "select redo_lsn >= '"+end+"' from pg_control_checkpoint()") != "t", "no restartpoint")
		})
	}
}

// Damage harms a table or index on one node's disk.
func (tc *Cluster) Damage(node, relation string, harm Harm) {
	tc.T.Helper()
	file := tc.MustSQL(node, "select pg_relation_filepath('"+relation+"')")
	tc.ExecAsPostgres(node, FindData+`f=$PGDATA/`+file+`; was=$(md5sum $f); `+string(harm)+` && [ "$was" != "$(md5sum $f)" ]`)
}
