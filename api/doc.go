// SPDX-License-Identifier: Apache-2.0

// Package api exposes a node: the status document, Patroni-compatible health checks, Prometheus metrics, operator
// commands and the key-value store. Start with http.go (the HTTP port) and local.go (the socket that the CLI uses).
//
// Responses are computed from the node's view.View without querying Postgres, except for /transaction/.
//
//   - document.go, members.go and commitwait.go build the status document; patroni.go builds Patroni's.
//   - health.go and liveness.go are the health checks.
//   - metrics.go, counters.go and gateways.go define the metrics; docs/reference/metrics.md is generated from them.
//   - commands.go runs commands. The socket's file mode authorizes them, or TLS and a token (auth.go).
package api
