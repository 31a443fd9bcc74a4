// SPDX-License-Identifier: Apache-2.0

package carry

// The database's part begins with the Entries of the Project, and has whatever those refer to: a service that they extend, anchors
// and variables. Each of these may refer to more.

import (
	"fmt"
	"regexp"

	"go.yaml.in/yaml/v4"

	"github.com/pgquorum/pgquorum/setup/composetext"
)

// part has the names of what belongs to the database.
type part struct {
	entries   map[Entry]bool
	anchors   map[anchor]bool
	variables map[string]bool
}

// anchor is known only within its file.
type anchor struct{ file, name string }

const mergeKey = "<<" // it may bring any entry into its mapping

var (
	// reference also matches $$, so that the text after it is not taken for a variable.
	reference = regexp.MustCompile(`\$\$|\$\{?([A-Za-z_]\w*)`)
	// readByServer matches the variables that Postgres, its image, pgquorum and the usual archivers read.
	readByServer = regexp.MustCompile(`^(PG|POSTGRES|LC_|AWS_|WALG_|(TZ|LANG|LANGUAGE)$)`)
)

func (p Project) findPart(files Copy) (part, error) {
	found := part{
		entries:   map[Entry]bool{},
		anchors:   map[anchor]bool{},
		variables: map[string]bool{"COMPOSE_PROJECT_NAME": true, "COMPOSE_FILE": true, "COMPOSE_PATH_SEPARATOR": true},
	}
	for _, e := range p.Entries {
		found.entries[e], found.entries[Entry{e.Section, mergeKey}] = true, true
	}
	for known := 0; known < found.size(); {
		known = found.size()
		for _, file := range p.Files {
			if err := found.extend(file, files[file.Path]); err != nil {
				return part{}, fmt.Errorf("%s: %w", file.Path, err)
			}
		}
	}
	return found, nil
}

func (p part) size() int {
	return len(p.entries) + len(p.anchors) + len(p.variables)
}

// extend adds what the database's lines in a file refer to.
func (p part) extend(file File, text string) error {
	switch file.Role {
	case Own:
		p.addReferences(text)
	case Compose:
		parsed, err := composetext.Parse(text)
		if err != nil {
			return err
		}
		for _, at := range p.placesIn(file.Path, parsed) {
			e, _ := parsed.Find(at)
			p.addEntry(file.Path, e)
		}
	default:
		for _, s := range parseEnv(text).statements {
			if p.hasVariable(file.Role, s.name) {
				p.addReferences(s.value)
			}
		}
	}
	return nil
}

func (p part) addReferences(text string) {
	for _, match := range reference.FindAllStringSubmatch(text, -1) {
		p.variables[match[1]] = true
	}
}

func (p part) addEntry(file string, e composetext.Entry) {
	key, value := e.Key(), e.Value()
	switch {
	case key.Value == "extends":
		p.addBase(value)
	case value.Tag == "!!null": // under environment, a name alone passes a variable on
		p.variables[key.Value] = true
	}
	p.addValue(file, value)
}

func (p part) addValue(file string, n *yaml.Node) {
	switch n.Kind {
	case yaml.AliasNode:
		p.anchors[anchor{file, n.Value}] = true
	case yaml.MappingNode:
		for _, e := range composetext.Entries(n) {
			p.addEntry(file, e)
		}
	case yaml.SequenceNode:
		for _, item := range n.Content {
			p.addValue(file, item)
		}
	default:
		p.variables[n.Value] = true // as a name alone in a list, or the source of a secret
		p.addReferences(n.Value)
	}
}

// addBase reads the value of extends, which is a service's name or a mapping.
func (p part) addBase(n *yaml.Node) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if e, found := composetext.Child(n, "service"); found {
		n = e.Value()
	}
	p.entries[Entry{"services", n.Value}] = true
}

// hasVariable: all that an Environment has reaches the container, whether or not anything there reads it. So its name must tell.
func (p part) hasVariable(role Role, name string) bool {
	return p.variables[name] || (role == Environment && readByServer.MatchString(name))
}

// placesIn returns the database's entries of a compose file, in their order. None is within another.
func (p part) placesIn(file string, text composetext.File) (places []composetext.Place) {
	var visit func(mapping *yaml.Node, above composetext.Place)
	visit = func(mapping *yaml.Node, above composetext.Place) {
		for _, e := range composetext.Entries(mapping) {
			at := above.Below(e.Key().Value)
			if p.hasEntry(at.Keys, e.Value()) || p.hasAnchor(file, e.Value()) {
				places = append(places, at)
			} else {
				visit(e.Value(), at)
			}
		}
	}
	for i, root := range text.Roots {
		visit(root, composetext.Place{Document: i})
	}
	return places
}

func (p part) hasEntry(keys []string, value *yaml.Node) bool {
	if len(keys) > 1 {
		return len(keys) == 2 && p.entries[Entry{keys[0], keys[1]}]
	}
	hidesEntries := value.Kind == yaml.AliasNode && p.entries[Entry{keys[0], mergeKey}]
	return keys[0] == "name" || keys[0] == mergeKey || hidesEntries
}

// hasAnchor looks into a list too, because only the entries of mappings have names by which two copies can be compared.
func (p part) hasAnchor(file string, n *yaml.Node) bool {
	if n.Kind != yaml.SequenceNode {
		return p.anchors[anchor{file, n.Anchor}]
	}
	found := false
	composetext.Walk(n, func(inner *yaml.Node) { found = found || p.anchors[anchor{file, inner.Anchor}] })
	return found
}
