// SPDX-License-Identifier: Apache-2.0

// Package datamount notices that the user has exchanged the data mount of a swapped project on one host (PROTOCOL 9.19).
//
// There, one node has the mount that the user's own compose file names: the original node. The others, the clones, lie where
// the user's habits do not reach, and are a majority. To raft, a mount that was restored from an archive, emptied or pointed
// elsewhere is a failed disk, which that majority would repair. So the original node stamps its mount, the clones remember the
// stamp, and they ask the user if it no longer fits.
//
// Start with compare.go, which has what the nodes tell each other, and how a mount can differ. clone.go and original.go are
// the two sides, and do no I/O. question.go words the choice, and aside.go keeps the data that the user has decided against.
package datamount
