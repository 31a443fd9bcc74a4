// SPDX-License-Identifier: Apache-2.0

// Package logqueue stands between a program and the container's log (PROTOCOL 4.10). Docker blocks a container's output when
// its disk or log server stalls. A primary that waited for it would lose its lease, and its sessions would hang at their next line.
package logqueue
