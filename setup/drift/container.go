// SPDX-License-Identifier: Apache-2.0

package drift

import (
	"slices"
	"strings"
)

// container is a part of what `docker inspect` prints.
type container struct {
	Image  string // the ID
	Config struct {
		Image string // the name
		Env   []string
	}
	HostConfig      struct{ ExtraHosts []string }
	Mounts          []mount
	NetworkSettings struct{ Networks map[string]struct{} }
}

type mount struct{ Name, Source, Destination string }

// imageFacts is the same for the image that the files name.
type imageFacts struct {
	ID     string
	Config struct{ Env []string }
}

// variables have their values as a compose file does. A nil value is that of a variable which the user's shell has not set.
type variables map[string]*string

func (v variables) value(name string) string {
	if v[name] == nil {
		return ""
	}
	return *v[name]
}

// givenVariables returns those that Compose has given the container. Docker lists them together with those of the image.
func (c container) givenVariables(image imageFacts, wanted variables) variables {
	given := variables{}
	for _, entry := range c.Config.Env {
		name, value, isSet := strings.Cut(entry, "=")
		_, isWanted := wanted[name]
		switch {
		case !isWanted && slices.Contains(image.Config.Env, entry):
		case isSet:
			given[name] = new(literal(value))
		default:
			given[name] = nil
		}
	}
	return given
}

// source returns the file that is mounted at a path, or "".
func (c container) source(path string) string {
	if i := slices.IndexFunc(c.Mounts, func(m mount) bool { return m.Destination == path }); i >= 0 {
		return c.Mounts[i].Source
	}
	return ""
}

func (c container) hasVolume(name string) bool {
	return slices.ContainsFunc(c.Mounts, func(m mount) bool { return m.Name == name })
}
