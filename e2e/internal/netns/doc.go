// SPDX-License-Identifier: Apache-2.0

// Package netns opens sockets and devices in other network namespaces. Start with open_linux.go.
package netns
