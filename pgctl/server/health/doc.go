// SPDX-License-Identifier: Apache-2.0

// Package health has the checks that look for problems in a running Postgres. Start with health.go; every other file is
// one check, with its query, threshold and remedy.
package health
