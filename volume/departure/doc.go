// SPDX-License-Identifier: Apache-2.0

// Package departure does what remains on a volume after pgquorum leave has ended its cluster (PROTOCOL 23.15).
//
// record.go has the file from which every step resumes. finish.go turns the last primary's volume into that of a single
// server, and prepares a volume for its next cluster.
package departure
