// SPDX-License-Identifier: Apache-2.0

package cluster

import "strings"

// NameOf is the name of the node that people call so. Docker allows capitals and underscores in the name of a container, and a
// node's name has neither. The result need not be Valid.
func NameOf(word string) NodeName {
	label := strings.Trim(strings.ToLower(word), "_")
	if label == "" {
		return NodeName(word) // not "no node", which means any
	}
	return NodeName(strings.ReplaceAll(label, "_", "-"))
}
