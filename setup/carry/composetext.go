// SPDX-License-Identifier: Apache-2.0

package carry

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

// composeText is a parsed compose file.
type composeText struct {
	text  string
	roots []*yaml.Node // of its documents
}

// place leads to an entry.
type place struct {
	document int
	keys     []string
}

func (p place) below(key string) place { return place{p.document, append(slices.Clone(p.keys), key)} }
func (p place) above(depth int) place  { return place{p.document, p.keys[:depth]} }
func (p place) id() string             { return fmt.Sprintf("%d%q", p.document, p.keys) }

// entry is a key of a mapping, with its value.
type entry struct {
	mapping *yaml.Node
	index   int // of the key
}

func (e entry) key() *yaml.Node    { return e.mapping.Content[e.index] }
func (e entry) value() *yaml.Node  { return e.mapping.Content[e.index+1] }
func (e entry) pair() []*yaml.Node { return e.mapping.Content[e.index : e.index+2] }
func (e entry) indent() int        { return e.key().Column - 1 }

// entries returns none for a node that is no mapping.
func entries(n *yaml.Node) (all []entry) {
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		all = append(all, entry{n, i})
	}
	return all
}

func child(n *yaml.Node, key string) (entry, bool) {
	for _, e := range entries(n) {
		if e.key().Value == key {
			return e, true
		}
	}
	return entry{}, false
}

func isBlockMapping(n *yaml.Node) bool {
	return n.Kind == yaml.MappingNode && n.Style&yaml.FlowStyle == 0
}

// walk visits nodes in the order of the text, and follows no alias.
func walk(n *yaml.Node, visit func(*yaml.Node)) {
	visit(n)
	for _, inner := range n.Content {
		walk(inner, visit)
	}
}

func parseCompose(text string) (composeText, error) {
	parsed := composeText{text: text}
	for stream := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document yaml.Node
		err := stream.Decode(&document)
		if errors.Is(err, io.EOF) {
			return parsed, nil
		}
		if err != nil {
			return composeText{}, err
		}
		parsed.roots = append(parsed.roots, document.Content...)
	}
}

func (t composeText) find(at place) (e entry, found bool) {
	if at.document >= len(t.roots) {
		return entry{}, false
	}
	n := t.roots[at.document]
	for _, key := range at.keys {
		if e, found = child(n, key); !found {
			return entry{}, false
		}
		n = e.value()
	}
	return e, true
}

// -- Comparing.

// valueAt is empty if there is no such entry.
func (t composeText) valueAt(at place) string {
	e, found := t.find(at)
	if !found {
		return ""
	}
	return describe(e.value())
}

// describe leaves out comments and style.
func describe(n *yaml.Node) string {
	var text strings.Builder
	walk(n, func(n *yaml.Node) {
		value := n.Value
		if n.Tag == "!!null" { // it has several spellings
			value = ""
		}
		fmt.Fprintf(&text, "%d %q %q %q %d;", n.Kind, n.Tag, n.Anchor, value, len(n.Content))
	})
	return text.String()
}

// meansTheSameAt follows aliases.
func (t composeText) meansTheSameAt(other composeText, places []place) bool {
	decoded := func(t composeText, at place) (value any, err error) {
		if e, found := t.find(at); found {
			err = e.value().Decode(&value)
		}
		return value, err
	}
	return !slices.ContainsFunc(places, func(at place) bool {
		ours, err := decoded(t, at)
		theirs, otherErr := decoded(other, at)
		return err != nil || otherErr != nil || !reflect.DeepEqual(ours, theirs)
	})
}

// isEqualBeside compares all that is outside these places.
func (t composeText) isEqualBeside(other composeText, places []place) bool {
	return maps.Equal(t.valuesBeside(places), other.valuesBeside(places))
}

func (t composeText) valuesBeside(places []place) map[string]string {
	skipped, leadsThere, values := map[string]bool{}, map[string]bool{}, map[string]string{}
	for _, at := range places {
		skipped[at.id()] = true
		for depth := range at.keys {
			leadsThere[at.above(depth).id()] = true
		}
	}
	var visit func(n *yaml.Node, at place)
	visit = func(n *yaml.Node, at place) {
		switch {
		case skipped[at.id()]:
		case leadsThere[at.id()]:
			for _, e := range entries(n) {
				visit(e.value(), at.below(e.key().Value))
			}
		default:
			values[at.id()] = describe(n)
		}
	}
	for i, root := range t.roots {
		visit(root, place{document: i})
	}
	return values
}

// -- Editing.

// with returns the text in which a place has what it has in another: an entry, or none.
func (t composeText) with(from composeText, at place) (composeText, error) {
	// The copy's nodes may be changed, and its lines still are where the nodes say.
	t, err := parseCompose(t.text)
	if err != nil {
		return t, err
	}
	if at.document >= len(t.roots) {
		return t, errors.New("it has fewer YAML documents")
	}
	text, err := t.edit(from, at)
	if err != nil {
		return t, err
	}
	return parseCompose(text)
}

// edit goes down the keys for as long as each entry has lines of its own.
func (t composeText) edit(from composeText, at place) (string, error) {
	source, inSource := from.find(at)
	holder, depth := t.roots[at.document], 0
	var enclosing entry // whose value is holder
	for ; isBlockMapping(holder); depth++ {
		e, exists := child(holder, at.keys[depth])
		isLast := depth == len(at.keys)-1
		if !exists {
			lines, err := from.linesToward(at, depth)
			line := t.lineFor(from, at.above(depth+1), holder)
			return t.replace(line, line, indented(lines, entry{holder, 0}.indent())), err
		}
		if isLast && !inSource && len(entries(holder)) == 1 {
			break // without its only entry, the mapping would read as null
		}
		if isLast {
			first, end := t.extent(e)
			lines, err := from.linesToward(at, depth)
			return t.replace(first, end, indented(lines, e.indent())), err
		}
		holder, enclosing = e.value(), e
	}
	var pair []*yaml.Node
	if inSource {
		pair = source.pair()
	}
	if depth == 0 {
		graft(holder, at.keys, pair)
		return encode(t.roots...)
	}
	first, end := t.extent(enclosing)
	graft(holder, at.keys[depth:], pair)
	lines, err := encodePair(enclosing.pair())
	return t.replace(first, end, indented(lines, enclosing.indent())), err
}

// linesToward returns the entry at a place, if any, within new mappings for its keys from a depth on. They are not indented.
func (t composeText) linesToward(at place, depth int) ([]string, error) {
	e, found := t.find(at)
	if !found {
		return nil, nil
	}
	if depth == len(at.keys)-1 && isBlockMapping(e.mapping) {
		first, end := t.extent(e)
		return indented(t.lines()[first:end], -e.indent()), nil
	}
	var outer yaml.Node
	graft(&outer, at.keys[depth:], e.pair())
	return encodePair(outer.Content)
}

// lineFor returns where a new entry of a mapping goes: after the nearest of those that precede it in the other text.
func (t composeText) lineFor(from composeText, at place, mapping *yaml.Node) int {
	source, _ := from.find(at)
	for _, earlier := range slices.Backward(entries(source.mapping)[:source.index/2]) {
		if e, found := child(mapping, earlier.key().Value); found {
			_, end := t.extent(e)
			return end
		}
	}
	return entry{mapping, 0}.key().Line - 1
}

var documentMarker = regexp.MustCompile(`^(---|\.\.\.)(\s|$)`)

// extent returns the lines of an entry of a block mapping, counted from 0, without the comments that lead to the next one.
func (t composeText) extent(e entry) (first, end int) {
	lines, last := t.lines(), e.key().Line
	first, end = e.key().Line-1, len(lines)
	inside := map[*yaml.Node]bool{}
	walk(e.value(), func(n *yaml.Node) { inside[n] = true })
	for _, root := range t.roots {
		walk(root, func(n *yaml.Node) {
			if !inside[n] && n.Line > last {
				end = min(end, n.Line-1)
			}
		})
	}
	if marker := slices.IndexFunc(lines[first:end], documentMarker.MatchString); marker >= 0 {
		end = first + marker
	}
	for ; end > first+1; end-- {
		text := strings.TrimSpace(lines[end-1])
		isOuterComment := strings.HasPrefix(text, "#") && strings.Index(lines[end-1], "#") <= e.indent()
		if text != "" && !isOuterComment {
			break
		}
	}
	return first, end
}

// lines all end with a line break.
func (t composeText) lines() []string {
	return slices.Collect(strings.Lines(terminated(t.text)))
}

func terminated(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

func (t composeText) replace(first, end int, lines []string) string {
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
	e, exists := child(n, keys[0])
	switch {
	case len(keys) == 1 && exists:
		n.Content = slices.Replace(n.Content, e.index, e.index+2, pair...)
	case len(keys) == 1:
		n.Content = append(n.Content, pair...)
	case exists:
		graft(e.value(), keys[1:], pair)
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
		walk(document, func(n *yaml.Node) {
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
