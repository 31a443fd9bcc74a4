// SPDX-License-Identifier: Apache-2.0

// Package cgroup reads the container's OOM kill count and its process and memory limits, from cgroup v2 or v1.
package cgroup
