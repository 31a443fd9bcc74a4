// SPDX-License-Identifier: Apache-2.0

package facts

import "github.com/pgquorum/pgquorum/cluster"

// World is where statements are tested.
type World interface {
	// Version is the major of its Postgres.
	Version() int
	// Primary creates and starts a server. list is its synchronous_standby_names (ANY 1), and may be empty.
	Primary(name string, list ...string) Server
	// Until waits for ok, and returns false on a timeout.
	Until(ok func() bool) bool
	// Stays reports whether ok keeps holding for a while.
	Stays(ok func() bool) bool
}

// Server is a Postgres: its data directory, and its processes while they run.
type Server interface {
	// Backup takes a base backup of a running server. The copy is a stopped standby with this slot and list.
	Backup(name, slot string, list ...string) Server

	Start()          // read-write
	StartStandby()   // in recovery, with the upstream set by Order
	Stop()           // a fast shutdown; it returns when all processes have exited
	Kill()           // every process at once
	KillPostmaster() // only the postmaster

	Order(up Server, app string)       // sets the next WAL receiver's upstream and application_name
	OrderSilent(up Server, app string) // Order, but no WAL of a second timeline arrives
	Park()                             // the next WAL receiver has no upstream
	ClearConninfo()                    // primary_conninfo = '' and a reload
	EndReceiver()                      // SIGTERM to the WAL receiver; it returns when that has exited

	PauseReplay()
	ResumeReplay()
	BlockReplay(up Server) // a query, and WAL from the upstream that conflicts with it
	ImpatientReplay()      // max_standby_streaming_delay = 0 and a reload
	EndReader()

	List(names ...string) // sets synchronous_standby_names; returns when sessions see it
	HoldCheckpointer()    // suspends it, as a long checkpoint would
	FreeCheckpointer()
	Checkpoint() // CHECKPOINT

	AddStubs(t cluster.Timeline) // stub history files for the numbers below
	RemoveStubs()                // no stubs
	Promote()                    // requests the promotion
	Rewind(from Server) bool     // whether pg_rewind found something to do; the server is stopped

	Commit() Tx
	Work() Tx // one session that commits repeatedly for a while
	Switch()  // pg_switch_wal
	Has(Tx) bool

	Recovering() bool
	Position() cluster.Position // the end of its WAL: of a primary what it has flushed, else what its files hold
	Replayed() cluster.LSN
	Received() cluster.Position // pg_stat_wal_receiver; zero: there is none
	Switched() cluster.Position // where its timeline left the one before
	Sender(app string) string   // the process that streams to a name; empty: none
}

// Tx is a transaction that was begun.
type Tx interface {
	Acked() bool // its client received the acknowledgement
	Failed() bool
}

// Fact is a statement about Postgres.
type Fact struct {
	Name    string
	Finding string
	state   func(*stage)
}

// Try tests a fact in a world.
func (f Fact) Try(w World) (err error) {
	defer func() {
		if p := recover(); p != nil {
			e, ours := p.(falsified)
			if !ours {
				panic(p)
			}
			err = e
		}
	}()
	f.state(&stage{w})
	return nil
}
