// SPDX-License-Identifier: Apache-2.0

package drift

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// object is a mapping of `docker compose config --format json`. Whatever is not edited stays as Compose has written it.
type object map[string]json.RawMessage

// get leaves the target as it is if the key is missing.
func (o object) get(key string, target any) error {
	if o[key] == nil {
		return nil
	}
	if err := json.Unmarshal(o[key], target); err != nil {
		return fmt.Errorf("read %s: %w", key, err)
	}
	return nil
}

// text returns "" for a key that has no string.
func (o object) text(key string) (value string) {
	_ = o.get(key, &value)
	return value
}

func (o object) set(key string, value any) { o[key], _ = json.Marshal(value) } // plain values

// literal keeps Compose from expanding a value.
func literal(value string) string { return composefile.Literal(value).Raw }

// service is what the files want of a container. Each method whose name begins with take gives it a part of the running
// container instead, and reports whether that was different.
type service struct {
	keys object
	// These are decoded from keys, and the methods change both.
	environment variables
	hosts       []string
	mounts      []object
	networks    object
}

func readService(keys object) (*service, error) {
	s := &service{keys: keys, environment: variables{}}
	return s, errors.Join(keys.get("environment", &s.environment), keys.get("extra_hosts", &s.hosts),
		keys.get("volumes", &s.mounts), keys.get("networks", &s.networks))
}

func (s *service) variable(name string) string { return s.environment.value(name) }

func (s *service) takeVariables(given variables, isTaken func(name string) bool) (differs bool) {
	before := maps.Clone(s.environment)
	maps.DeleteFunc(s.environment, func(name string, _ *string) bool { return isTaken(name) })
	for name, value := range given {
		if isTaken(name) {
			s.environment[name] = value
		}
	}
	s.keys.set("environment", s.environment)
	return !maps.EqualFunc(before, s.environment, func(a, b *string) bool { return a == b || (a != nil && b != nil && *a == *b) })
}

// takeHosts takes the entries of extra_hosts that are for one of the names.
func (s *service) takeHosts(given, names []string) (differs bool) {
	before, others := splitHosts(s.hosts, names)
	taken, _ := splitHosts(given, names)
	if slices.Equal(before, taken) {
		return false
	}
	s.hosts = append(others, taken...)
	s.keys.set("extra_hosts", s.hosts)
	return true
}

// splitHosts writes all entries as NAME=ADDRESS. Docker has a colon there.
func splitHosts(entries, names []string) (named, others []string) {
	for _, entry := range entries {
		end := strings.IndexAny(entry, "=:")
		if end > 0 && slices.Contains(names, entry[:end]) {
			named = append(named, entry[:end]+"="+entry[end+1:])
		} else {
			others = append(others, entry)
		}
	}
	slices.Sort(named)
	return named, others
}

// takeImage leaves a service that has only a build without a name.
func (s *service) takeImage(name string) (differs bool) {
	if wanted := s.keys.text("image"); wanted == "" || wanted == name {
		return false
	}
	s.keys.set("image", name)
	return true
}

func (s *service) takeMount(target, source string) (differs bool) {
	i := slices.IndexFunc(s.mounts, func(m object) bool { return m.text("target") == target })
	if i < 0 || source == "" || s.mounts[i].text("source") == literal(source) {
		return false
	}
	s.mounts[i].set("source", literal(source))
	s.keys.set("volumes", s.mounts)
	return true
}

// checkResources finds a volume or network that has got another name. The service, and so its hash, has only their keys.
func (s *service) checkResources(project object, running container) error {
	var volumes, networks map[string]struct{ Name string }
	if err := errors.Join(project.get("volumes", &volumes), project.get("networks", &networks)); err != nil {
		return err
	}
	for _, m := range s.mounts {
		if volume, isNamed := volumes[m.text("source")]; isNamed && !running.hasVolume(volume.Name) {
			return fmt.Errorf("the container lacks the volume %s", volume.Name)
		}
	}
	for key := range s.networks {
		if _, isJoined := running.NetworkSettings.Networks[networks[key].Name]; !isJoined {
			return fmt.Errorf("the container lacks the network %s", networks[key].Name)
		}
	}
	return nil
}
