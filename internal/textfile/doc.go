// SPDX-License-Identifier: Apache-2.0

// Package textfile reads files as people save them. Some editors begin UTF-8 with a byte order mark, and Windows
// PowerShell writes UTF-16 with one.
package textfile
