// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"errors"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/major"
)

// The restore of a running cluster. One node restores the backup beside its data while the cluster goes on serving, and
// records the result as its "alternate" data directory. An election then makes that the cluster's data, as after a major
// upgrade.

// restoreDir is where a backup is restored while the cluster runs (PROTOCOL 25.2).
func (p *Postgres) restoreDir() string { return p.dir.Sibling("restore") }

// RestoreSite is the place beside the data directory into which another process restores a backup.
type RestoreSite struct{ p *Postgres }

// RestoreSiteOf returns that of a node.
func RestoreSiteOf(p *Postgres) RestoreSite { return RestoreSite{p} }

// Env is the environment for a server there.
func (s RestoreSite) Env() []string { return s.p.envWithUserName() }

// RoleSQL lets this node log in to data from before a rotation of the keys.
func (s RestoreSite) RoleSQL() string {
	if s.p.opt.InPlace != nil { // it has no role
		return "SELECT\n"
	}
	return s.p.localRoleSQL()
}

// Fill deletes the alternate data directory, and has restore fill an empty one. That becomes the alternate, as the data of
// target. After an error, or with an empty target, it is deleted too.
func (s RestoreSite) Fill(target string, restore func(dir string) error) (data cluster.Upgraded, err error) {
	dir := s.p.restoreDir()
	discard := func(cause error) error { return errors.Join(cause, s.p.dir.Destroy(dir)) }
	if err := cmp.Or(s.p.DropAlternateDataDir(), durable.Mkdir(dir, 0o700)); err != nil {
		return data, discard(err)
	}
	if err := restore(dir); err != nil || target == "" {
		return data, discard(err)
	}
	if err := s.p.tablespaces.Relocate(dir); err != nil {
		return data, discard(err)
	}
	data, err = major.Describe(dir)
	if err != nil {
		return data, discard(err)
	}
	data.RestoredTo = target
	return data, s.p.dir.SetAlternate(datadir.Alternate{Path: dir, Upgraded: data})
}

// CheckAlternate reads the alternate data directory, where AlternateDataDir trusts the record. It fails if files are missing,
// or if this image could not run the data.
func (s RestoreSite) CheckAlternate() (cluster.Upgraded, error) {
	o, err := s.p.dir.Alternate()
	if err != nil || o.Path == "" {
		return cluster.Upgraded{}, cmp.Or(err, errors.New("its directory is gone"))
	}
	if err := o.CheckFiles(); err != nil {
		return cluster.Upgraded{}, err
	}
	found, err := major.Describe(o.Path)
	if err == nil {
		_, err = s.p.programsFor(found.Major)
	}
	return found, err
}
