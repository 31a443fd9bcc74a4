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

	"go.yaml.in/yaml/v3"
)

// Project is the result of merging compose files.
type Project struct {
	Services         map[string]*Service
	Networks         map[string]Network
	Volumes, Secrets []string // their names
	LastingVolumes   []string // those whose files `docker compose down -v` spares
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
	Services         map[string]mapping
	Networks         map[string]networkEntry
	Volumes, Secrets mapping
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
	p := Project{Services: map[string]*Service{}, Networks: map[string]Network{}}
	for _, file := range files {
		documents, err := readDocuments(read, file)
		if err != nil {
			return p, err
		}
		d := decoder{read: read, variables: variables, file: file}
		for _, doc := range documents {
			p.merge(&d, doc)
		}
		if d.err != nil {
			return p, d.err
		}
	}
	return p, nil
}

func readDocuments(read ReadFile, file string) (documents []document, err error) {
	text, err := read(file)
	if err != nil {
		return nil, err
	}
	for stream := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc document
		if err := stream.Decode(&doc); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s is not a compose file, see docker compose config: %w", file, err)
		}
		documents = append(documents, doc)
	}
}

func (p *Project) merge(d *decoder, doc document) {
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
}

// volumeLasts reports whether a volume is external, or only gives a name to a directory or device.
func volumeLasts(d *decoder, entry yaml.Node) bool {
	fields := decode[mapping](d, entry)
	external := fields["external"]
	hasOldForm := resolve(external).Kind == yaml.MappingNode // external: {name: ...}
	_, hasDevice := decode[mapping](d, fields["driver_opts"])["device"]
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
	base := *d
	if file := d.value(fields["file"]); file != "" {
		base.file = d.path(file)
		base.dir = path.Dir(base.file)
	}
	if base.depth++; base.depth > maxExtends {
		d.fail(n, errors.New("services extend each other in a circle"))
		return
	}
	documents, err := readDocuments(d.read, base.file)
	if err != nil {
		s.Unreadable = err
		return
	}
	for _, doc := range documents {
		s.merge(&base, doc.Services[d.value(fields["service"])])
	}
	d.fail(n, base.err)
}
