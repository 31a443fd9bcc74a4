// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The documents in this file use Patroni's field names and values, so that tools written for Patroni can read them.
// pgquorum's notions are mapped to the nearest of Patroni's: the primary's lease is the leader lock, the cluster's id
// is the scope, and each epoch (one primary's term of office, with a timeline of its own) is a row of the history. A
// witness runs no Postgres, so it is not listed as a member.

// patroniNode is the body of every health check and of /patroni.
type patroniNode struct {
	State            string            `json:"state"` // State of Postgres: running, starting or stopped.
	Role             string            `json:"role"`
	Why              string            `json:"why,omitempty"` // Why the check failed. Not in Patroni.
	XLog             patroniXLog       `json:"xlog"`
	Timeline         uint32            `json:"timeline,omitempty"`
	ReplicationState string            `json:"replication_state,omitempty"`
	Replication      []patroniSender   `json:"replication,omitempty"`
	SyncStandby      bool              `json:"sync_standby,omitempty"`
	QuorumStandby    bool              `json:"quorum_standby,omitempty"`
	ClusterUnlocked  bool              `json:"cluster_unlocked,omitempty"`
	Pause            bool              `json:"pause,omitempty"`
	PendingRestart   bool              `json:"pending_restart,omitempty"`
	Scheduled        *status.Scheduled `json:"scheduled_switchover,omitempty"`
	System           string            `json:"database_system_identifier,omitempty"`
	Patroni          patroniSelf       `json:"patroni"`
	Version          string            `json:"pgquorum_version"` // Not in Patroni.
	Epoch            cluster.Epoch     `json:"epoch"`            // Not in Patroni.
	LeaseMS          int64             `json:"lease_ms,omitempty"`
	Waits            *status.Wait      `json:"waits,omitempty"`
	Decision         string            `json:"decision,omitempty"`
	Forming          string            `json:"forming,omitempty"`
}

type patroniXLog struct {
	Location uint64 `json:"location,omitempty"` // Primary only.
	Received uint64 `json:"received_location,omitempty"`
	Replayed uint64 `json:"replayed_location,omitempty"`
}

type patroniSender struct {
	Application string `json:"application_name"`
	State       string `json:"state"`
	Sync        string `json:"sync_state"`
}

// patroniVersion is the first Patroni with the roles primary and quorum_standby. Tools choose by the version which roles
// and states they accept.
const patroniVersion = "4.0.0"

type patroniSelf struct {
	Version string `json:"version"` // The version of Patroni whose API this matches.
	Scope   string `json:"scope"`
	Name    string `json:"name"`
}

func patroniStatus(v *view.View, why string) patroniNode {
	n := patroniNode{
		State: "stopped", Role: "replica", Why: why, Timeline: uint32(v.Local.Position.Timeline),
		Patroni: patroniSelf{Version: patroniVersion, Name: string(v.Name)}, Version: v.Version,
		Epoch: v.Local.Epoch, Decision: v.Decision, Forming: v.Forming,
	}
	status.RemoveQuotes(&n.Why, &n.Decision, &n.Forming) // anyone may read this, and Postgres may quote data
	switch {
	case v.PostgresUp():
		n.State = "running"
	case v.Local.Role != cluster.RoleDown && v.Local.Role != "":
		n.State = "starting"
	}
	if f := v.OwnFollower(); f != nil && f.Reads() { // a node of a standby cluster
		n.XLog.Received, n.XLog.Replayed = uint64(f.Received), uint64(f.Replayed)
		if v.StandbyLeader() == v.Name {
			n.Role = "standby_leader"
		}
		return n
	}
	if v.State == nil {
		n.Role = "uninitialized"
		return n
	}
	n.Patroni.Scope, n.Pause = v.State.ClusterID, v.State.Paused
	n.PendingRestart, n.Scheduled = restartPending(&v.Local), scheduledStatus(v)
	if v.State.System != 0 {
		n.System = strconv.FormatUint(uint64(v.State.System), 10)
	}
	n.ClusterUnlocked = v.LeaseLeft() == 0
	if v.Primary() == v.Self {
		n.Waits = commitWait(v)
		if n.Waits != nil {
			status.RemoveQuotes(&n.Waits.Why)
		}
		n.Role, n.LeaseMS, n.XLog.Location = "primary", v.Local.LeaseLeftMS, uint64(v.Local.Position.LSN)
		for _, s := range v.Local.Senders {
			n.Replication = append(n.Replication, patroniSender{s.App, s.State, s.Sync})
		}
		return n
	}
	n.XLog.Received, n.XLog.Replayed = uint64(v.Local.Position.LSN), uint64(v.Local.ReplayLSN)
	if v.Local.Streaming {
		n.ReplicationState = "streaming"
	}
	n.QuorumStandby = v.Sync(v.Self)
	return n
}

type patroniMembers struct {
	Members []patroniMember `json:"members"`
	Scope   string          `json:"scope"`
	Pause   bool            `json:"pause,omitempty"`

	Scheduled *status.Scheduled `json:"scheduled_switchover,omitempty"`
}

type patroniMember struct {
	Name     string `json:"name"`
	Role     string `json:"role"`
	State    string `json:"state"`
	APIURL   string `json:"api_url,omitempty"`
	Host     string `json:"host,omitempty"`
	Port     int    `json:"port,omitempty"`
	Timeline uint32 `json:"timeline"` // Zero if unknown: check_patroni fails without it.
	LSN      string `json:"lsn,omitempty"`
	Lag      any    `json:"lag,omitempty"` // In bytes, or "unknown". Absent for the primary.

	PendingRestart bool `json:"pending_restart,omitempty"`
}

func patroniCluster(v *view.View, port int) patroniMembers {
	doc := patroniMembers{Members: []patroniMember{}, Scheduled: scheduledStatus(v)}
	if v.State != nil {
		doc.Scope, doc.Pause = v.State.ClusterID, v.State.Paused
	}
	for _, m := range Status(v).Members {
		if m.Role == status.RoleWitness || m.Incarnation == "" {
			continue
		}
		pm := patroniMember{Name: m.Name, Role: patroniRole(m), State: patroniState(m), Timeline: m.Timeline, LSN: m.LSN}
		pm.PendingRestart = m.Config != nil && len(m.Config.PendingRestart) > 0
		if m.Role != status.RolePrimary {
			pm.Lag = "unknown"
			if m.LagBytes != nil {
				pm.Lag = *m.LagBytes
			}
		}
		pm.Host, pm.Port = patroniAddress(v, m.Incarnation)
		if pm.Host != "" && port != 0 {
			pm.APIURL = "http://" + net.JoinHostPort(pm.Host, strconv.Itoa(port)) + "/patroni"
		}
		doc.Members = append(doc.Members, pm)
	}
	return doc
}

func patroniRole(m status.Member) string {
	switch {
	case m.Role == status.RolePrimary:
		return "leader"
	case m.Sync:
		return "quorum_standby"
	}
	return "replica"
}

func patroniState(m status.Member) string {
	switch m.State {
	case status.StateServing, status.StateAdmitting, status.StatePromoting, status.StateCatchingUp, status.StateFenced:
		return "running"
	case status.StateStreaming:
		return "streaming"
	case status.StateCloning, status.StateFounding:
		return "creating replica"
	case status.StateStarting, status.StateRewinding:
		return "starting"
	}
	return "stopped"
}

// patroniAddress returns where a node's Postgres listens, as far as known. The host is the node's name.
func patroniAddress(v *view.View, inc string) (host string, port int) {
	if inc == v.Self.String() {
		return string(v.Name), v.Local.Port
	}
	i := slices.IndexFunc(v.Peers, func(p view.Peer) bool { return p.Inc.String() == inc })
	if i < 0 {
		return "", 0
	}
	if s := v.Peers[i].Status; s != nil {
		port = s.Port
	}
	return string(v.Peers[i].Name), port
}

// patroniHistory returns one row for each timeline switch: the old timeline, the LSN, the reason, the time and the new
// primary.
func patroniHistory(v *view.View) [][]any {
	rows := [][]any{}
	if v.State == nil {
		return rows
	}
	for _, e := range v.State.Epochs {
		if e.Elected.Timeline == 0 {
			continue // the first epoch left no timeline
		}
		// Switch is where the new timeline began. If that is not recorded, the winner's end of WAL stands in.
		at := cmp.Or(e.Switch, e.Elected.LSN)
		rows = append(rows, []any{e.Elected.Timeline, uint64(at), fmt.Sprintf("epoch %d", e.Epoch), cmp.Or(formatTime(e.Down), formatTime(e.Served)), v.NameOf(e.Primary)})
	}
	return rows
}
