// SPDX-License-Identifier: Apache-2.0

// Package fdpass reads the file descriptors that come with a message on a Unix socket. It has only [Received].
package fdpass
