// SPDX-License-Identifier: Apache-2.0

package composetext

// Each edit is made twice: in the nodes, where it is simple, and in the text. The new text counts only if it parses to the meaning of
// those nodes. So a layout that nobody has thought of is refused, and never damaged.

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// editor changes a file of one document. A path is the keys that lead to a value.
type editor struct {
	File
	lineEnd string
	step    int      // of the indentation
	copies  []string // the paths at which a copy has taken the place of an anchor's value
}

// parseChecked also refuses what only decoding notices: a repeated key, or an anchor within itself.
func parseChecked(text string) (File, error) {
	f, err := Parse(text)
	switch {
	case err != nil:
		return f, err
	case len(f.Roots) == 0:
		return f, errors.New("the file has no YAML")
	case len(f.Roots) > 1:
		return f, fmt.Errorf("line %d: a second YAML document begins: join them, or remove its ---", f.Roots[1].Line)
	}
	return f, f.Roots[0].Decode(new(any))
}

// commit takes the first text that means what the nodes now do.
func (e *editor) commit(line int, texts []string) error {
	want := meaning(e.Roots[0])
	for _, text := range texts {
		f, err := parseChecked(text)
		if err == nil && meaning(f.Roots[0]) == want {
			e.File = f
			return nil
		}
	}
	return lineError{line, "it cannot be edited without changing its meaning: write it in the plain form, with one key or item on each line, and no anchor"}
}

// lineError has a line of the text as edited so far.
type lineError struct {
	line int
	text string
}

func (e lineError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.text) }

// lookup follows aliases and merge keys. It returns nil if there is no such value.
func (e *editor) lookup(path []string) *yaml.Node {
	n := e.Roots[0]
	for _, key := range path {
		if n = fields(n)[key]; n == nil {
			break
		}
	}
	return n
}

// own makes each value on a path one that is written there, and that no alias shares. Only then does an edit reach nothing else.
func (e *editor) own(path []string) error {
	for depth := range path {
		if err := e.ownLast(path[:depth+1]); err != nil {
			return err
		}
	}
	return nil
}

func (e *editor) ownLast(path []string) error {
	value := e.lookup(path)
	if value.Tag == "!reset" {
		return lineError{value.Line, "!reset would discard the additions too: remove that entry"}
	}
	entry, isWritten := e.Find(Place{Keys: path})
	if isWritten && entry.Value() == value {
		if !e.isShared(value) {
			return nil
		}
		if err := e.setAside(path, entry); err != nil {
			return err
		}
	}
	standIn := &yaml.Node{Kind: value.Kind, Content: value.Content}
	if value.Kind == yaml.MappingNode && value.Anchor != "" {
		standIn.Content = []*yaml.Node{{Kind: yaml.ScalarNode, Tag: "!!merge", Value: "<<"}, {Kind: yaml.AliasNode, Value: value.Anchor, Alias: value}}
	} else {
		e.copies = append(e.copies, strings.Join(path, "."))
	}
	return e.write(path[:len(path)-1], scalar(path[len(path)-1]), standIn)
}

func (e *editor) isShared(value *yaml.Node) (shared bool) {
	Walk(e.Roots[0], func(n *yaml.Node) { shared = shared || n.Alias == value })
	return shared
}

// setAside keeps an anchor for its aliases, under a key that Compose ignores. Among the services there is no such key.
func (e *editor) setAside(path []string, entry Entry) error {
	key := entry.Key()
	if len(path) == 2 {
		return lineError{key.Line, fmt.Sprintf("other entries take their keys from %s through &%s, and would get the additions too: "+
			"move what they share to a top-level key such as x-%[2]s, and give %[1]s the line <<: *%[2]s", key.Value, entry.Value().Anchor)}
	}
	at, _ := e.skip(e.start(key), `["']?`) // that always matches
	key.Value = "x-" + key.Value
	return e.commit(key.Line, []string{e.Text[:at] + "x-" + e.Text[at:]})
}

// put sets a key of the mapping at a path.
func (e *editor) put(path []string, key, value *yaml.Node) error {
	if err := e.own(path); err != nil {
		return err
	}
	return e.write(path, key, value)
}

// write is put for a mapping that is owned.
func (e *editor) write(path []string, key, value *yaml.Node) error {
	mapping := e.lookup(path)
	old, exists := Child(mapping, key.Value)
	if !exists {
		texts := e.withAddition(mapping, flow(key)+": "+flow(value), block(key, value, e.step))
		mapping.Content = append(mapping.Content, key, value)
		return e.commit(mapping.Line, texts)
	}
	var texts []string
	if !isBlock(value) || !isBlock(mapping) {
		texts = e.withReplacement(old.Value(), value)
	}
	if isBlock(mapping) {
		commented := *key
		commented.HeadComment, commented.LineComment = "", cmp.Or(old.Key().LineComment, old.Value().LineComment)
		first, end := e.extent(old)
		texts = append(texts, e.withLines(first, end, indented(block(&commented, value, e.step), old.indent())))
	} else if behindColon, found := e.skip(e.start(old.Key()), `[^:,}]*:`); found { // the value may be absent
		texts = append(texts, e.Text[:behindColon]+" "+flow(value)+e.Text[behindColon:])
	}
	old.Pair()[1] = value
	return e.commit(old.Key().Line, texts)
}

// putItem replaces the last item of a sequence that is for the same thing, or else appends one.
func (e *editor) putItem(path []string, item *yaml.Node, subject func(*yaml.Node) string) error {
	at := -1
	for i, other := range e.lookup(path).Content {
		if subject(followAlias(other)) == subject(item) {
			at = i
		}
	}
	if at >= 0 && meaning(e.lookup(path).Content[at]) == meaning(item) {
		return nil
	}
	if err := e.own(path); err != nil {
		return err
	}
	sequence := e.lookup(path)
	if at >= 0 {
		old := sequence.Content[at]
		sequence.Content[at] = item
		return e.commit(old.Line, e.withReplacement(old, item))
	}
	texts := e.withAddition(sequence, flow(item), []string{"- " + flow(item)})
	sequence.Content = append(sequence.Content, item)
	return e.commit(sequence.Line, texts)
}

// withAddition returns the text with one more entry or item: at the end, and failing that further up.
func (e *editor) withAddition(n *yaml.Node, inFlow string, inBlock []string) (texts []string) {
	if isBlock(n) {
		return e.withBlockAddition(n, inBlock)
	}
	if len(n.Content) > 0 {
		if at, found := e.end(n.Content[len(n.Content)-1]); found {
			texts = append(texts, e.Text[:at]+", "+inFlow+e.Text[at:])
		}
		inFlow += ", "
	}
	if at, found := e.inside(n); found {
		texts = append(texts, e.Text[:at]+inFlow+e.Text[at:])
	}
	return texts
}

func (e *editor) withBlockAddition(n *yaml.Node, lines []string) []string {
	if n.Kind == yaml.MappingNode {
		last := Entry{n, len(n.Content) - 2}
		lines = indented(lines, last.indent())
		first, end := e.extent(last)
		return []string{e.withLines(end, end, lines), e.withLines(first, first, lines)} // a block scalar may not bear a line behind it
	}
	last, all := n.Content[len(n.Content)-1], e.lines()
	for line := min(last.Line, len(all)); line > 0; line-- { // an item may begin below its dash
		if dash := regexp.MustCompile(`^( *)-\s`).FindStringSubmatch(all[line-1]); dash != nil {
			indent := len(dash[1])
			end := e.endOfLines(last, line, indent)
			return []string{e.withLines(end, end, indented(lines, indent))}
		}
	}
	return nil
}

// withReplacement returns no text if it cannot tell where the old node ends.
func (e *editor) withReplacement(old, value *yaml.Node) []string {
	end, found := e.end(old)
	if !found {
		return nil
	}
	return []string{e.Text[:e.start(old)] + flow(value) + e.Text[end:]}
}

// withLines replaces some lines, counted from 0. The file keeps its line ends, and gets no last one.
func (e *editor) withLines(first, end int, lines []string) string {
	lacking := ""
	if !strings.HasSuffix(e.Text, "\n") {
		lacking = e.lineEnd
	}
	all := slices.Collect(strings.Lines(e.Text + lacking))
	all = slices.Replace(all, first, end, strings.Join(lines, e.lineEnd)+e.lineEnd)
	return strings.TrimSuffix(strings.Join(all, ""), lacking)
}
