// SPDX-License-Identifier: Apache-2.0

package swap

// The option z or Z on a mount tells of a host with SELinux. Docker cannot label a mount that has to exist beforehand, as
// that of the program does, nor a secret. And Z gives a file to one container, although all nodes inherit the mount.

import (
	"slices"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// disablesLabels reports whether the override takes the database's containers out of SELinux's confinement.
func (t Target) disablesLabels() bool {
	isLabeled := slices.ContainsFunc(t.server.Mounts, func(m composefile.Mount) bool { return m.Labeled })
	isDisabled := slices.ContainsFunc(t.server.SecurityOptions, func(option string) bool { return option == "label=disable" || option == "label:disable" })
	return isLabeled && !isDisabled
}

func (t Target) labelKeys() lines {
	if !t.disablesLabels() {
		return nil
	}
	return lines{`security_opt: ["label=disable"]`}
}

const labelsNote = "The database's containers get label=disable, because SELinux would keep them from the files of pgquorum."
