// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// One service of a Compose project, as far as `pgquorum init --from` needs it to swap a Postgres service for a cluster.
// A service may be spread over several files, and merge applies each by Compose's rules. The service that it extends
// comes first. A single value or a command replaces the earlier one, lists are appended, and mappings and mounts are
// merged by key or target. The YAML tags !reset and !override discard the earlier value.

// Service is a service after all merges.
type Service struct {
	Name       string
	Files      []string // that define it, in their order
	Unreadable error    // of a file that it needs; that matters only if it is the one to be swapped
	// Uninheritable says why a service that extends this one, in its Files, would differ from it.
	Uninheritable error

	Image               Text
	Build               *Build
	Command, Entrypoint []string
	Mounts              []Mount
	Tmpfs, VolumesFrom  []string
	DroppedCapabilities []string
	SecurityOptions     []string
	Profiles            []string
	EnvFiles            []string // of the key env_file
	Secrets, Configs    []string // their names in the project
	Published           []Ports
	HasPorts            bool                  // also those that are not among the Published
	Extended            []string              // the services that it extends, also through others
	Networks            map[string]Attachment // empty: the default network
	HealthCheck         bool                  // the files have one, and do not disable it
	ReadOnly            bool

	ContainerName, Hostname, NetworkMode, PID, Replicas, Restart, StopGracePeriod, User string

	environment, fromFiles map[string]Text // from the keys environment and env_file; the first wins
}

// Build says where the Dockerfile of a service is.
type Build struct {
	Context, Dockerfile, Inline, Target string

	additional []string // contexts
}

// Contexts returns the directories whose files the build can copy.
func (b Build) Contexts() []string {
	return slices.DeleteFunc(append([]string{b.Context}, b.additional...), isRemote)
}

// Mount is an entry of a service's volumes.
type Mount struct {
	Source   string // a volume, or a path from the project's directory; empty: an anonymous volume or a tmpfs
	Target   string // as written: only the same text, in the same form, replaces it in every version of Compose
	LongForm bool
	ReadOnly bool
	Labeled  bool // for SELinux
}

// Path is where it is mounted.
func (m Mount) Path() string { return path.Clean(m.Target) }

// Attachment is an entry of a service's networks.
type Attachment struct {
	Aliases   []string
	Addresses []netip.Addr
}

// Environment returns the variables that the files give the container.
func (s *Service) Environment() map[string]Text {
	all := map[string]Text{}
	maps.Copy(all, s.fromFiles)
	maps.Copy(all, s.environment)
	return all
}

func (s *Service) merge(d *decoder, fields mapping) {
	s.Uninheritable = cmp.Or(s.Uninheritable, d.uninheritable)
	if n, given := fields["extends"]; given {
		s.extend(d, n)
	}
	plain := map[string]*string{
		"container_name": &s.ContainerName, "hostname": &s.Hostname, "network_mode": &s.NetworkMode, "pid": &s.PID,
		"restart": &s.Restart, "scale": &s.Replicas, "stop_grace_period": &s.StopGracePeriod, "user": &s.User,
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		n := fields[key]
		switch key {
		case "image":
			s.Image = d.text(n)
		case "build":
			s.Build = d.build(kept(s.Build, n), n)
		case "command":
			s.Command = d.words(n)
		case "entrypoint":
			s.Entrypoint = d.words(n)
		case "environment":
			s.environment = d.environment(kept(s.environment, n), n)
		case "env_file":
			s.mergeEnvFiles(d, n)
		case "volumes":
			s.mergeMounts(d, n)
		case "tmpfs":
			s.Tmpfs = append(kept(s.Tmpfs, n), d.values(n)...)
		case "volumes_from":
			s.VolumesFrom = append(kept(s.VolumesFrom, n), d.values(n)...)
		case "cap_drop":
			s.DroppedCapabilities = append(kept(s.DroppedCapabilities, n), d.values(n)...)
		case "security_opt":
			s.SecurityOptions = append(kept(s.SecurityOptions, n), d.values(n)...)
		case "profiles":
			s.Profiles = append(kept(s.Profiles, n), d.values(n)...)
		case "secrets":
			s.Secrets = append(kept(s.Secrets, n), d.sources(n)...)
		case "configs":
			s.Configs = append(kept(s.Configs, n), d.sources(n)...)
		case "ports":
			s.Published = append(kept(s.Published, n), d.published(n)...)
			s.HasPorts = kept(s.HasPorts, n) || len(d.list(n)) > 0
		case "networks":
			s.Networks = d.attachments(kept(s.Networks, n), n)
		case "healthcheck":
			check := d.decode[mapping](n)
			s.HealthCheck = len(check) > 0 && !d.boolean(check["disable"])
		case "read_only":
			s.ReadOnly = d.boolean(n)
		case "deploy":
			s.Replicas = cmp.Or(d.value(d.decode[mapping](n)["replicas"]), s.Replicas)
		default:
			if field := plain[key]; field != nil {
				*field = d.value(n)
			}
		}
	}
}

// kept returns what a node is merged into: the value of the earlier files, unless a tag discards that.
func kept[T any](earlier T, n yaml.Node) (none T) {
	if n.Tag == "!reset" || n.Tag == "!override" {
		return none
	}
	return earlier
}

func (d *decoder) build(earlier *Build, n yaml.Node) *Build {
	fields := d.longForm(n, "context")
	if fields == nil {
		return earlier
	}
	b := *cmp.Or(earlier, &Build{Context: d.path("."), Dockerfile: "Dockerfile"})
	if context := d.value(fields["context"]); context != "" {
		b.Context = d.context(context)
	}
	for _, context := range d.pairs(fields["additional_contexts"]) {
		b.additional = append(b.additional, d.context(d.value(context)))
	}
	b.Dockerfile = cmp.Or(d.value(fields["dockerfile"]), b.Dockerfile)
	b.Inline = cmp.Or(d.value(fields["dockerfile_inline"]), b.Inline)
	b.Target = cmp.Or(d.value(fields["target"]), b.Target)
	return &b
}

func (d *decoder) context(name string) string {
	if isRemote(name) {
		return name
	}
	return d.path(name)
}

func (d *decoder) environment(earlier map[string]Text, n yaml.Node) map[string]Text {
	all := map[string]Text{}
	maps.Copy(all, earlier)
	for name, value := range d.pairs(n) {
		switch {
		case value.Tag == "!reset":
			delete(all, name)
		case resolve(value).Kind != 0:
			all[name] = d.text(value)
		default: // a name alone passes the shell's variable on
			reference := "${" + name + "}"
			all[name] = Text{reference, cmp.Or(d.variables[name], reference)}
		}
	}
	return all
}

func (s *Service) mergeEnvFiles(d *decoder, n yaml.Node) {
	all := map[string]Text{}
	maps.Copy(all, kept(s.fromFiles, n))
	s.EnvFiles = kept(s.EnvFiles, n)
	for _, item := range d.list(n) {
		fields := d.longForm(item, "path")
		values, err := d.variables.ReadEnvFile(Recording(d.read, &s.EnvFiles), s.inheritedPath(d, d.value(fields["path"])))
		required, stated := fields["required"]
		mayBeAbsent := stated && !d.boolean(required) && errors.Is(err, fs.ErrNotExist)
		if err != nil && !mayBeAbsent {
			s.Unreadable = err
		}
		for name, value := range values {
			all[name] = Literal(value)
		}
	}
	s.fromFiles = all
}

func (s *Service) mergeMounts(d *decoder, n yaml.Node) {
	all := kept(s.Mounts, n)
	for _, item := range d.list(n) {
		var m Mount
		if resolve(item).Kind == yaml.ScalarNode {
			m = parseMount(d.value(item))
		} else {
			fields := d.decode[mapping](item)
			m = Mount{Source: d.value(fields["source"]), Target: d.value(fields["target"]), LongForm: true, ReadOnly: d.boolean(fields["read_only"])}
			m.Labeled = d.value(d.decode[mapping](fields["bind"])["selinux"]) != ""
		}
		if strings.HasPrefix(m.Source, ".") {
			m.Source = dotted(s.inheritedPath(d, m.Source))
		}
		all = append(slices.DeleteFunc(all, func(o Mount) bool { return o.Path() == m.Path() }), m)
	}
	s.Mounts = all
}

// sources reads a service's secrets or configs.
func (d *decoder) sources(n yaml.Node) (names []string) {
	for _, item := range d.list(n) {
		names = append(names, d.value(d.longForm(item, "source")["source"]))
	}
	return names
}

// dotted keeps a relative path from reading as the name of a volume.
func dotted(name string) string {
	if !isRelative(name) || name == "." || name == ".." || strings.HasPrefix(name, "../") {
		return name
	}
	return "./" + name
}

// parseMount reads [SOURCE:]TARGET[:OPTIONS].
func parseMount(text string) Mount {
	parts := strings.Split(text, ":")
	if windowsDrive := len(parts) > 2 && len(parts[0]) == 1 && path.IsAbs(parts[2]); windowsDrive {
		parts = slices.Replace(parts, 0, 2, parts[0]+":"+parts[1])
	}
	if len(parts) == 1 {
		return Mount{Target: text}
	}
	options := strings.Split(strings.ToLower(strings.Join(parts[2:], ",")), ",")
	return Mount{Source: parts[0], Target: parts[1], ReadOnly: slices.Contains(options, "ro"), Labeled: slices.Contains(options, "z")}
}

func (d *decoder) attachments(earlier map[string]Attachment, n yaml.Node) map[string]Attachment {
	all := map[string]Attachment{}
	maps.Copy(all, earlier)
	for name, value := range d.pairs(n) {
		a, fields := kept(all[name], value), d.decode[mapping](value)
		a.Aliases = append(a.Aliases, d.values(fields["aliases"])...)
		a.Addresses = append(a.Addresses, d.addresses(fields["ipv4_address"], fields["ipv6_address"])...)
		all[name] = a
		if value.Tag == "!reset" {
			delete(all, name)
		}
	}
	return all
}
