// SPDX-License-Identifier: Apache-2.0

// Package addressbook remembers where a node or a gateway last reached each node (PROTOCOL 9.16).
package addressbook
