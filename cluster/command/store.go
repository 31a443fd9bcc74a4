// SPDX-License-Identifier: Apache-2.0

package command

// The descriptions of the `pgquorum store` commands. The store is a small key-value map in the raft log, for locks and
// flags that must work while Postgres is down. Each write gives the key a version, on which a later write can be
// conditional.

// Parameters of the key-value store's commands.
var (
	Key          = Param{Name: "key", Kind: KindText, Placeholder: "KEY", Positional: true, Missing: "name the key"}
	Value        = Param{Name: "value", Kind: KindText, Placeholder: "VALUE", Positional: true, Missing: "give the value"}
	Prefix       = Param{Name: "prefix", Kind: KindText, Placeholder: "PREFIX", Positional: true, SQLDefault: "''"}
	IfAbsent     = Param{Name: "if_absent", Help: "only if there is no such key"}
	TTL          = Param{Name: "ttl", Kind: KindDuration, Placeholder: "duration", Help: "delete the key after this time; 0: never"}
	Linearizable = Param{Name: "linearizable", Help: "read the cluster's current state, not this node's possibly stale copy"}
	// The default in SQL is not NULL: a client that has lost the version of its lock must not delete another's.
	IfVersion = Param{Name: "if_version", Kind: KindKeyVersion, Placeholder: "N", SQLDefault: "-1", Help: "only if the key has this version"}
)

// StoreCommands returns the commands of the key-value store. They have no Build, because they go to raft directly, and
// not as a cluster.Request through the node's state machine (PROTOCOL 18.1).
func StoreCommands() []Spec {
	return []Spec{
		{
			Op: "store put", Help: "set KEY to VALUE, and show its version",
			Params: []Param{Key, Value, IfAbsent, IfVersion, TTL},
			Route:  "PUT /store?key=KEY", Functions: function(Key, Value, IfVersion, TTL),
			Examples: []Example{{"mode maintenance", "set a key"}, {"lock pg1 --if-absent --ttl 30s", "take a lock for 30 seconds"}},
		},
		{
			Op: "store get", Help: "show the value of KEY",
			Params: []Param{Key, Linearizable, JSON},
			Route:  "GET /store?key=KEY", Functions: function(Key, Linearizable), ReadOnly: true,
			Examples: []Example{{"mode", "its value"}, {"lock --json", "with its version, for --if-version"}},
		},
		{
			Op: "store delete", Help: "delete KEY",
			Params: []Param{Key, IfVersion},
			Route:  "DELETE /store?key=KEY", Functions: function(Key, IfVersion),
			Examples: []Example{{"lock --if-version 41", "only if nobody has changed it"}},
		},
		{
			Op: "store list", Help: "list the keys that begin with PREFIX: version, key and value",
			Params: []Param{Prefix, Linearizable, JSON},
			Route:  "GET /store?prefix=PREFIX", Functions: function(Prefix, Linearizable), ReadOnly: true,
			Examples: []Example{{"", "all keys"}, {"jobs/", "those that begin with jobs/"}},
		},
		{
			Op: "store watch", Help: "list the keys that begin with PREFIX, and then each one that changes",
			Params:   []Param{Prefix, JSON.described("print one line of JSON for each key")},
			Route:    "GET /store?watch&prefix=PREFIX",
			Examples: []Example{{"jobs/", "follow the keys that begin with jobs/"}},
		},
	}
}
