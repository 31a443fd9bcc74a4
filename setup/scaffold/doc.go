// SPDX-License-Identifier: Apache-2.0

// Package scaffold is `pgquorum init`: it writes the compose file, the secrets and the .env of a new cluster, or of a
// machine that joins one. With --from, it writes what package swap plans. With --print, it prints that as one file, whose volume
// provide.go fills. The script deploy, whose parts deploy.go joins, takes the files to the machines.
//
// The compose files here are the source of those in compose/: go test ./setup/scaffold -rewrite
package scaffold
