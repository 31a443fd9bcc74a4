// SPDX-License-Identifier: Apache-2.0

// Package cgroup reads what the kernel counts for the container, with cgroup v2 or v1.
package cgroup
