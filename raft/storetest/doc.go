// SPDX-License-Identifier: Apache-2.0

// Package storetest checks the crash guarantees of a raft.LogStore, the same for every implementation: etcd's WAL on a
// real file system that loses power (raft/powerloss_test.go), MemStore, and the simulator's disk. Only tests use it.
//
// A Script is a sequence of writes as raft issues them. After a crash, Check compares a store with what it may hold:
// all synced writes, a prefix of the later ones, and a prefix of the entries of the write in progress with the previous
// hard state. Less means a lost vote or acknowledged entry; more was never written.
package storetest
