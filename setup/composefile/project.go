// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// `pgquorum init --from` puts a cluster in the place of the Postgres service of a user's Compose project. For that it
// must see the project as Compose does: several files merged in order, with their includes and extends. Load does that
// for the keys that init needs, and ignores the others. Compose's own loader would need the variables of the user's
// shell, which a container lacks.

// Project is the result of merging compose files.
type Project struct {
	Services         map[string]*Service
	Networks         map[string]Network
	Volumes, Secrets []string // their names
	LastingVolumes   []string // those whose files `docker compose down -v` spares
	// SecretFiles and ConfigFiles have the path of each secret and config that is a file, by its name.
	SecretFiles, ConfigFiles map[string]string
	// ComposeFiles are all that were read, also for an include or extends. VariableFiles are the env files of includes.
	ComposeFiles, VariableFiles []string

	profiles []string // that are enabled
	included []string // the first file of each include that was read
}

// Network is an entry of the top-level networks.
type Network struct {
	Internal bool
	Subnets  []netip.Prefix
	Reserved []netip.Addr // its routers and auxiliary addresses
}

// mapping is a YAML mapping with its merge keys applied. Values stay nodes, to keep the tags !reset and !override.
type mapping map[string]yaml.Node

type document struct {
	Include          yaml.Node
	Services         map[string]mapping
	Networks         map[string]networkEntry
	Volumes, Secrets mapping
	Configs          mapping
}

type networkEntry struct {
	Internal yaml.Node
	IPAM     struct {
		Config []struct {
			Subnet, Gateway yaml.Node
			Auxiliary       mapping `yaml:"aux_addresses"`
		}
	}
}

// maxExtends ends a chain of services that extend each other.
const maxExtends = 16

// Load merges files, each over those before it.
func Load(read ReadFile, variables Variables, files []string) (Project, error) {
	p := Project{Services: map[string]*Service{}, Networks: map[string]Network{}, SecretFiles: map[string]string{}, ConfigFiles: map[string]string{}}
	for profile := range strings.SplitSeq(variables["COMPOSE_PROFILES"], ",") {
		p.profiles = append(p.profiles, strings.TrimSpace(profile))
	}
	err := p.load(decoder{read: read, readCompose: Recording(read, &p.ComposeFiles), variables: variables, projectVariables: variables}, files)
	return p, err
}

// Starts reports whether `docker compose up` starts a service, which depends on its profiles.
func (p Project) Starts(s *Service) bool {
	enabled := func(profile string) bool { return slices.Contains(p.profiles, profile) }
	return len(s.Profiles) == 0 || enabled("*") || slices.ContainsFunc(s.Profiles, enabled)
}

func (p *Project) load(d decoder, files []string) error {
	for _, d.file = range files {
		documents, err := d.readDocuments()
		if err != nil {
			return err
		}
		for _, doc := range documents {
			p.merge(&d, doc)
		}
		if d.err != nil {
			return d.err
		}
	}
	return nil
}

func (d *decoder) readDocuments() (documents []document, err error) {
	text, err := d.readCompose(d.file)
	if err != nil {
		return nil, err
	}
	d.uninheritable = d.checkVariables(text)
	for stream := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc document
		if err := stream.Decode(&doc); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s is not a compose file, see docker compose config: %w", d.file, err)
		}
		documents = append(documents, doc)
	}
}

func (p *Project) merge(d *decoder, doc document) {
	for _, entry := range d.list(doc.Include) {
		p.include(d, entry)
	}
	for _, name := range slices.Sorted(maps.Keys(doc.Services)) {
		s := p.Services[name]
		if s == nil {
			s = &Service{Name: name}
			p.Services[name] = s
		}
		s.Files = slices.Compact(append(s.Files, d.file))
		s.merge(d, doc.Services[name])
	}
	for name, entry := range doc.Networks {
		p.Networks[name] = p.Networks[name].merged(d, entry)
	}
	p.Volumes = slices.AppendSeq(p.Volumes, maps.Keys(doc.Volumes))
	for name, entry := range doc.Volumes {
		if volumeLasts(d, entry) {
			p.LastingVolumes = append(p.LastingVolumes, name)
		}
	}
	p.Secrets = slices.AppendSeq(p.Secrets, maps.Keys(doc.Secrets))
	d.addFiles(p.SecretFiles, doc.Secrets)
	d.addFiles(p.ConfigFiles, doc.Configs)
}

// addFiles reads the top-level secrets or configs.
func (d *decoder) addFiles(files map[string]string, entries mapping) {
	for name, entry := range entries {
		file := d.value(d.decode[mapping](entry)["file"])
		if file != "" {
			files[name] = d.path(file)
		}
	}
}

// volumeLasts reports whether a volume is external, or only gives a name to a directory or device.
func volumeLasts(d *decoder, entry yaml.Node) bool {
	fields := d.decode[mapping](entry)
	external := fields["external"]
	hasOldForm := resolve(external).Kind == yaml.MappingNode // external: {name: ...}
	_, hasDevice := d.decode[mapping](fields["driver_opts"])["device"]
	return hasDevice || hasOldForm || d.boolean(external)
}

func (n Network) merged(d *decoder, entry networkEntry) Network {
	if !entry.Internal.IsZero() {
		n.Internal = d.boolean(entry.Internal)
	}
	for _, pool := range entry.IPAM.Config {
		if subnet, err := netip.ParsePrefix(d.value(pool.Subnet)); err == nil {
			n.Subnets = append(n.Subnets, subnet.Masked())
		}
		n.Reserved = append(n.Reserved, d.addresses(append(slices.Collect(maps.Values(pool.Auxiliary)), pool.Gateway)...)...)
	}
	return n
}

// extend merges the service that an `extends` names.
func (s *Service) extend(d *decoder, n yaml.Node) {
	fields := d.longForm(n, "service")
	s.Extended = append(s.Extended, d.value(fields["service"]))
	base := *d
	if file := d.value(fields["file"]); file != "" {
		base.file = s.inheritedPath(d, file)
		base.dir = path.Dir(base.file)
	}
	base.depth++
	if base.depth > maxExtends {
		d.fail(n, errors.New("services extend each other in a circle"))
		return
	}
	documents, err := base.readDocuments()
	if err != nil {
		s.Unreadable = err
		return
	}
	for _, doc := range documents {
		s.merge(&base, doc.Services[d.value(fields["service"])])
	}
	d.fail(n, base.err)
}
