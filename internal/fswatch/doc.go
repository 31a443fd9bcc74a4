// SPDX-License-Identifier: Apache-2.0

// Package fswatch tells of changes to files and directories, through inotify. That misses changes which another machine
// makes, and the kernel may refuse a watch, so callers also look now and then.
package fswatch
