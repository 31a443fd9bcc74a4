// SPDX-License-Identifier: Apache-2.0

package drift

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
)

// kind names a harmless difference. The script reads these words.
type kind string

const (
	ofAddresses kind = "addresses" // a running container learns the other machines from the cluster (PROTOCOL 9.16, 16.2.a)
	ofVariables kind = "variables" // a gateway inherits those of the nodes
	ofImage     kind = "image"     // a gateway has it for psql, pg_dump and the health check
	ofProgram   kind = "program"   // gateways and nodes may differ in their releases
)

const (
	peersVariable = "PGQUORUM_PEERS"
	programPath   = "/usr/local/bin/pgquorum"
	// oldestRelease is that of the oldest gateway that may go on. An earlier one has no tunnels, and so keeps the nodes' port open
	// to its machine (PROTOCOL 12.1.e).
	oldestRelease = "0.5.0"
)

// situation is what the script knows beside the files and the container.
type situation struct {
	// isSpread means that init has written the addresses. Those in the user's own file may be the cure for a node that finds nobody.
	isSpread  bool
	isGateway bool

	// These are for a gateway: what `pgquorum version` and `pg_dump --version` print in its container, and in the new one.
	oldRelease, newRelease string
	oldClient, newClient   string
}

// undo makes the service describe the container, in all that is no reason for a restart. It returns the kinds that it has
// changed, or a reason for a restart that Compose's hash would not show.
func (s situation) undo(wanted *service, running container, image imageFacts) (kinds []kind, err error) {
	if err := s.checkImage(running.Image == image.ID); err != nil {
		return nil, err
	}
	note := func(k kind, differs bool) {
		if differs && !slices.Contains(kinds, k) {
			kinds = append(kinds, k)
		}
	}
	given := running.givenVariables(image, wanted.environment)
	if s.isSpread {
		nodes := strings.Split(wanted.variable(peersVariable)+","+given.value(peersVariable), ",")
		note(ofAddresses, wanted.takeHosts(running.HostConfig.ExtraHosts, nodes))
		note(ofAddresses, wanted.takeVariables(given, func(name string) bool { return name == peersVariable }))
	}
	if !s.isGateway {
		return kinds, nil
	}
	note(ofVariables, wanted.takeVariables(given, config.IsOnlyForNodes))
	note(ofImage, wanted.takeImage(running.Config.Image) || running.Image != image.ID)
	note(ofProgram, wanted.takeMount(programPath, running.source(programPath)))
	return kinds, nil
}

func (s situation) checkImage(isSame bool) error {
	if !s.isGateway {
		if !isSame {
			return errors.New("the node has another image")
		}
		return nil
	}
	// pg_dump refuses a newer server, and pgquorum dump needs the version of the backups.
	major := numbers(s.oldClient, 1)
	if !isSame && (major == nil || !slices.Equal(major, numbers(s.newClient, 1))) {
		return errors.New("the new image may have another major version of Postgres")
	}
	release := numbers(s.oldRelease, 3)
	isTooOld := slices.Compare(release, numbers(oldestRelease, 3)) < 0
	isTakenBack := slices.Compare(release, numbers(s.newRelease, 3)) > 0 // perhaps because its gateway is at fault
	if isTooOld || isTakenBack {
		return fmt.Errorf("a gateway of %q cannot go on beside %s", s.oldRelease, s.newRelease)
	}
	return nil
}

// numbers returns the first parts of the version in a text, or nil if it has fewer.
func numbers(text string, count int) []int {
	parts := strings.Split(regexp.MustCompile(`\d+(\.\d+)*`).FindString(text), ".")
	if len(parts) < count {
		return nil
	}
	version := make([]int, count)
	for i := range version {
		if _, err := fmt.Sscanf(parts[i], "%d", &version[i]); err != nil {
			return nil
		}
	}
	return version
}
