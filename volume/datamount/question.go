// SPDX-License-Identifier: Apache-2.0

package datamount

import (
	"fmt"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// Nodes are the names of a project's nodes, which are also those of their Compose services.
type Nodes struct {
	Original cluster.NodeName
	Clones   []cluster.NodeName
}

// Finding says how the mount differs.
func (n Nodes) Finding(d Difference) string {
	what := map[Difference]string{
		Empty:        "is empty",
		Single:       "has the data of a single server, as from an archive",
		OtherCluster: "has the data of another cluster, or an archive of an earlier one",
		Older:        "is older than it was, as after the restore of an archive or a snapshot",
		Newer:        "has gone on without its clones, or those were put back to an older copy",
		Copied:       "was copied, and belongs to a project with another name",
	}[d]
	return fmt.Sprintf("the data mount of %s %s", n.Original, what)
}

// Question is what a waiting node reports. Each command is on a line of its own. The copy of a project comes first, because
// either choice would reach the original's clones there.
func (n Nodes) Question(d Difference, stopped []cluster.NodeName) string {
	clones := cluster.JoinNames(n.Clones, " and ")
	useMount := "Otherwise, to make what is in this mount the database, and set their data aside:"
	useClones := "To go on with their data, and set aside what is in this mount:"
	if d == Empty {
		useMount = "Otherwise, to begin a new, empty database, and set their data aside:"
		useClones = "To go on with their data, and fill this mount from it:"
	}
	run := "docker compose exec " + string(n.Original) + " pgquorum "
	return strings.Join([]string{
		n.Finding(d) + ". " + clones + " still have the database, and nothing has been overwritten." + startFirst(stopped),
		"If this project is a copy of another, they may still mount that one's directories. To give it clones of its own, " +
			"run this, and then delete the override file and repeat pgquorum init:",
		"docker compose down",
		useMount, run + string(cluster.OpUseMount),
		useClones, run + string(cluster.OpUseClones),
		"If the mount was exchanged by mistake, stop the project, put the earlier one back, and run:",
		"docker compose up -d",
	}, "\n")
}

// Progress takes the place of the question while the clones follow pgquorum use mount.
func (n Nodes) Progress(stopped []cluster.NodeName) string {
	return "pgquorum use mount is under way: " + cluster.JoinNames(n.Clones, " and ") + " set their data aside, and restart." + startFirst(stopped)
}

// startFirst names the nodes that do not run, as after an interrupted choice.
func startFirst(stopped []cluster.NodeName) string {
	if len(stopped) == 0 {
		return ""
	}
	return "\nThere is no answer from " + cluster.JoinNames(stopped, " and ") + ". First start what has stopped:\ndocker compose up -d " + cluster.JoinNames(stopped, " ")
}
