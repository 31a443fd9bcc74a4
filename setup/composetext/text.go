// SPDX-License-Identifier: Apache-2.0

package composetext

// A compose file is the user's, and often in git. So an entry is carried as its lines, and all other lines stay byte for byte. Only
// where entries share a line, in YAML's flow style, is the enclosing one rewritten.

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// File is a parsed compose file.
type File struct {
	Text  string
	Roots []*yaml.Node // of its documents
}

// Place leads to an entry.
type Place struct {
	Document int
	Keys     []string
}

func (p Place) Below(key string) Place { return Place{p.Document, append(slices.Clone(p.Keys), key)} }
func (p Place) above(depth int) Place  { return Place{p.Document, p.Keys[:depth]} }
func (p Place) id() string             { return fmt.Sprintf("%d%q", p.Document, p.Keys) }

// Entry is a key of a mapping, with its value.
type Entry struct {
	mapping *yaml.Node
	index   int // of the key
}

func (e Entry) Key() *yaml.Node    { return e.mapping.Content[e.index] }
func (e Entry) Value() *yaml.Node  { return e.mapping.Content[e.index+1] }
func (e Entry) Pair() []*yaml.Node { return e.mapping.Content[e.index : e.index+2] }
func (e Entry) indent() int        { return e.Key().Column - 1 }

// Entries returns none for a node that is no mapping.
func Entries(n *yaml.Node) (all []Entry) {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		all = append(all, Entry{n, i})
	}
	return all
}

func Child(n *yaml.Node, key string) (Entry, bool) {
	for _, e := range Entries(n) {
		if e.Key().Value == key {
			return e, true
		}
	}
	return Entry{}, false
}

func isBlockMapping(n *yaml.Node) bool {
	return n.Kind == yaml.MappingNode && n.Style&yaml.FlowStyle == 0
}

// Walk visits nodes in the order of the text, and follows no alias.
func Walk(n *yaml.Node, visit func(*yaml.Node)) {
	visit(n)
	for _, inner := range n.Content {
		Walk(inner, visit)
	}
}

func Parse(text string) (File, error) {
	parsed := File{Text: text}
	for stream := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document yaml.Node
		err := stream.Decode(&document)
		if errors.Is(err, io.EOF) {
			return parsed, nil
		}
		if err != nil {
			return File{}, err
		}
		parsed.Roots = append(parsed.Roots, document.Content...)
	}
}

func (t File) Find(at Place) (e Entry, found bool) {
	if at.Document >= len(t.Roots) {
		return Entry{}, false
	}
	n := t.Roots[at.Document]
	for _, key := range at.Keys {
		if e, found = Child(n, key); !found {
			return Entry{}, false
		}
		n = e.Value()
	}
	return e, true
}

// -- Comparing.

// ValueAt is empty if there is no such entry.
func (t File) ValueAt(at Place) string {
	e, found := t.Find(at)
	if !found {
		return ""
	}
	return describe(e.Value())
}

// describe leaves out comments and style.
func describe(n *yaml.Node) string {
	var text strings.Builder
	Walk(n, func(n *yaml.Node) {
		value := n.Value
		if n.Tag == "!!null" { // it has several spellings
			value = ""
		}
		fmt.Fprintf(&text, "%d %q %q %q %d;", n.Kind, n.Tag, n.Anchor, value, len(n.Content))
	})
	return text.String()
}

// MeansTheSameAt follows aliases.
func (t File) MeansTheSameAt(other File, places []Place) bool {
	decoded := func(t File, at Place) (value any, err error) {
		if e, found := t.Find(at); found {
			err = e.Value().Decode(&value)
		}
		return value, err
	}
	return !slices.ContainsFunc(places, func(at Place) bool {
		ours, err := decoded(t, at)
		theirs, otherErr := decoded(other, at)
		return err != nil || otherErr != nil || !reflect.DeepEqual(ours, theirs)
	})
}

// IsEqualBeside compares all that is outside these places.
func (t File) IsEqualBeside(other File, places []Place) bool {
	return maps.Equal(t.valuesBeside(places), other.valuesBeside(places))
}

func (t File) valuesBeside(places []Place) map[string]string {
	skipped, leadsThere, values := map[string]bool{}, map[string]bool{}, map[string]string{}
	for _, at := range places {
		skipped[at.id()] = true
		for depth := range at.Keys {
			leadsThere[at.above(depth).id()] = true
		}
	}
	var visit func(n *yaml.Node, at Place)
	visit = func(n *yaml.Node, at Place) {
		switch {
		case skipped[at.id()]:
		case leadsThere[at.id()]:
			for _, e := range Entries(n) {
				visit(e.Value(), at.Below(e.Key().Value))
			}
		default:
			values[at.id()] = describe(n)
		}
	}
	for i, root := range t.Roots {
		visit(root, Place{Document: i})
	}
	return values
}

// -- Editing.

// With returns the text in which a place has what it has in another: an entry, or none.
func (t File) With(from File, at Place) (File, error) {
	// The copy's nodes may be changed, and its lines still are where the nodes say.
	t, err := Parse(t.Text)
	if err != nil {
		return t, err
	}
	if at.Document >= len(t.Roots) {
		return t, errors.New("it has fewer YAML documents")
	}
	text, err := t.edit(from, at)
	if err != nil {
		return t, err
	}
	return Parse(text)
}

// edit goes down the keys for as long as each entry has lines of its own.
func (t File) edit(from File, at Place) (string, error) {
	source, inSource := from.Find(at)
	holder, depth := t.Roots[at.Document], 0
	var enclosing Entry // whose value is holder
	for ; isBlockMapping(holder); depth++ {
		e, exists := Child(holder, at.Keys[depth])
		isLast := depth == len(at.Keys)-1
		if !exists {
			lines, err := from.linesToward(at, depth)
			line := t.lineFor(from, at.above(depth+1), holder)
			return t.replace(line, line, indented(lines, Entry{holder, 0}.indent())), err
		}
		if isLast && !inSource && len(Entries(holder)) == 1 {
			break // without its only entry, the mapping would read as null
		}
		if isLast {
			first, end := t.extent(e)
			lines, err := from.linesToward(at, depth)
			return t.replace(first, end, indented(lines, e.indent())), err
		}
		holder, enclosing = e.Value(), e
	}
	var pair []*yaml.Node
	if inSource {
		pair = source.Pair()
	}
	if depth == 0 {
		graft(holder, at.Keys, pair)
		return encode(t.Roots...)
	}
	first, end := t.extent(enclosing)
	graft(holder, at.Keys[depth:], pair)
	lines, err := encodePair(enclosing.Pair())
	return t.replace(first, end, indented(lines, enclosing.indent())), err
}

// linesToward returns the entry at a place, if any, within new mappings for its keys from a depth on. They are not indented.
func (t File) linesToward(at Place, depth int) ([]string, error) {
	e, found := t.Find(at)
	if !found {
		return nil, nil
	}
	if depth == len(at.Keys)-1 && isBlockMapping(e.mapping) {
		first, end := t.extent(e)
		return indented(t.lines()[first:end], -e.indent()), nil
	}
	var outer yaml.Node
	graft(&outer, at.Keys[depth:], e.Pair())
	return encodePair(outer.Content)
}

// lineFor returns where a new entry of a mapping goes: after the nearest of those that precede it in the other text.
func (t File) lineFor(from File, at Place, mapping *yaml.Node) int {
	source, _ := from.Find(at)
	for _, earlier := range slices.Backward(Entries(source.mapping)[:source.index/2]) {
		if e, found := Child(mapping, earlier.Key().Value); found {
			_, end := t.extent(e)
			return end
		}
	}
	return Entry{mapping, 0}.Key().Line - 1
}

var documentMarker = regexp.MustCompile(`^(---|\.\.\.)(\s|$)`)

// extent returns the lines of an entry of a block mapping, counted from 0, without the comments that lead to the next one.
func (t File) extent(e Entry) (first, end int) {
	return e.Key().Line - 1, t.endOfLines(e.Value(), e.Key().Line, e.indent())
}

// endOfLines is the end of the extent of a value, whose key or dash has this line and indentation.
func (t File) endOfLines(value *yaml.Node, line, indent int) int {
	lines := t.lines()
	first, end := line-1, len(lines)
	inside := map[*yaml.Node]bool{}
	Walk(value, func(n *yaml.Node) { inside[n] = true })
	for _, root := range t.Roots {
		Walk(root, func(n *yaml.Node) {
			if !inside[n] && n.Line > line {
				end = min(end, n.Line-1)
			}
		})
	}
	if marker := slices.IndexFunc(lines[first:end], documentMarker.MatchString); marker >= 0 {
		end = first + marker
	}
	for ; end > first+1; end-- {
		text := strings.TrimSpace(lines[end-1])
		isOuterComment := strings.HasPrefix(text, "#") && strings.Index(lines[end-1], "#") <= indent
		if text != "" && !isOuterComment {
			break
		}
	}
	return end
}

// lines all end with a line break.
func (t File) lines() []string {
	return slices.Collect(strings.Lines(Terminated(t.Text)))
}

func Terminated(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

func (t File) replace(first, end int, lines []string) string {
	return strings.Join(slices.Replace(t.lines(), first, end, lines...), "")
}

// indented moves lines to the right, or to the left for a negative number.
func indented(lines []string, by int) (moved []string) {
	for _, line := range lines {
		if rest := strings.TrimLeft(line, " "); strings.TrimSpace(rest) != "" {
			line = strings.Repeat(" ", max(len(line)-len(rest)+by, 0)) + rest
		}
		moved = append(moved, line)
	}
	return moved
}

// graft puts a key and its value below some keys of a node, and makes the mappings that lead there. Without a pair, it removes the entry.
func graft(n *yaml.Node, keys []string, pair []*yaml.Node) {
	if n.Kind != yaml.MappingNode {
		*n = yaml.Node{Kind: yaml.MappingNode}
	}
	e, exists := Child(n, keys[0])
	switch {
	case len(keys) == 1 && exists:
		n.Content = slices.Replace(n.Content, e.index, e.index+2, pair...)
	case len(keys) == 1:
		n.Content = append(n.Content, pair...)
	case exists:
		graft(e.Value(), keys[1:], pair)
	default:
		inner := &yaml.Node{}
		n.Content = append(n.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: keys[0]}, inner)
		graft(inner, keys[1:], pair)
	}
}

func encodePair(pair []*yaml.Node) ([]string, error) {
	key := *pair[0]
	key.HeadComment, key.FootComment = "", "" // they are outside the entry's extent
	text, err := encode(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{&key, pair[1]}})
	return slices.Collect(strings.Lines(text)), err
}

func encode(documents ...*yaml.Node) (string, error) {
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	for _, document := range documents {
		Walk(document, func(n *yaml.Node) {
			if n.Tag == "!!null" && n.Value == "" { // in flow style, it would become an empty string
				n.Value = "null"
			}
		})
		if err := encoder.Encode(document); err != nil {
			return "", err
		}
	}
	err := encoder.Close()
	return text.String(), err
}
