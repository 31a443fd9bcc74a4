// SPDX-License-Identifier: Apache-2.0

// Package proc starts, reaps and kills processes. No other package of the product starts one.
//
// PID 1 of a container inherits every orphan and must reap it. A Go program that calls wait4(-1) beside its own waits
// loses exit codes (measured: 260 of 1200). Children avoids that: Start forks and registers the PID under a mutex, and
// under the same mutex the reaper scans /proc for unregistered zombie children and waits for exactly those. Start with
// children.go and reaper.go.
//
// KillAll and Gone (kill.go) are a fence's last resort. PROTOCOL 4.5.b explains why kill(-1, SIGKILL) stops
// Postgres, why killing the postmaster does not, and when either may be used.
//
// Process lists always come from a full scan of /proc (package procfs). The kernel's "children" file is documented as
// unreliable while children exit.
package proc
