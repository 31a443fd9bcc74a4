// SPDX-License-Identifier: Apache-2.0

// Package volume decides where a node's data and state directories are, and finds data that other images and layouts
// have left on its volume (PROTOCOL 9.2, 9.3, 9.11).
//
// inspect.go reads the disk into Facts. layout.go, olddata.go, replaced.go and inplace.go make every decision from those
// values. adopt.go moves existing data into place, and may be interrupted at any point.
package volume
