// SPDX-License-Identifier: Apache-2.0

// Package api exposes a node: the status document, Patroni-compatible health checks, Prometheus metrics, operator
// commands and the key-value store. Start with http.go (the HTTP port) and local.go (the socket that the CLI uses).
//
// Responses are computed from the node's view.View without querying Postgres, except for /transaction/.
//
//   - serve.go and tls.go are the server and its limits.
//   - document.go builds the status document, from members.go, problems.go, clocks.go, commitwait.go, configstatus.go,
//     follow.go (standby clusters), intent.go, rejoined.go and replace.go. trends.go has the plots of the status page.
//   - patroni*.go are Patroni's document and requests.
//   - health.go and liveness.go are the health checks.
//   - metrics.go, counters.go and gateways.go define the metrics; docs/reference/metrics.md is generated from them.
//   - command*.go run commands. The socket's file mode authorizes them, or TLS and a token (auth.go).
//   - config*.go, store.go and transaction.go serve the configuration, the key-value store and the outcome of a commit.
//   - sql.go backs the SQL functions of package sql.
package api
