// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"path/filepath"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// NodeDir is the one entry of a data directory that is neither the database nor a file of the user's. A node in place has its state directory below it,
// with the working copies of the data, because the data directory may be all of its volume (PROTOCOL 27.1).
const NodeDir = "pgquorum-cluster"

// StateInPlace returns the state directory of a node in place. A base backup leaves out every pgsql_tmp, and the server
// empties only its own.
func StateInPlace(dataDir string) string { return filepath.Join(dataDir, NodeDir, "pgsql_tmp") }

// Sibling returns the path of a working copy of a data directory. kind ends its name.
func Sibling(dataDir, stateDir, kind string) string {
	if stateDir == StateInPlace(dataDir) {
		dataDir = filepath.Join(stateDir, "data")
	}
	return dataDir + "." + kind
}

// BirthFile has the creation time of the state directory in which the backups were last taken. A copy has another.
const BirthFile = "backups-volume"

// ExchangeFile is in the state directory of a node in place from the stop before an exchange of its data until a primary
// runs again. standby.signal is then the node's, and not the user's.
const ExchangeFile = "exchanging"

// Exchanges reports whether a node in place has begun to replace its data. In doubt it has.
func (d *Dir) Exchanges() bool {
	plan, errPlan := d.Plan()
	unfinished, errInit := d.InitUnfinished()
	return errPlan != nil || errInit != nil || unfinished || plan.Garbage || plan.Step == StepSwap || fsinfo.HasEntry(d.stateFile(ExchangeFile))
}
