// SPDX-License-Identifier: Apache-2.0

package composetext

// The library's encoder folds long lines, and its parser tells only where a node begins. An edit within a line needs both the other way.

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

func scalar(value string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
}

func isBlock(n *yaml.Node) bool { return len(n.Content) > 0 && n.Style&yaml.FlowStyle == 0 }

func isNull(n *yaml.Node) bool { return n == nil || n.Tag == "!!null" }

// flow writes a node on one line. It keeps aliases, and defines no anchor.
func flow(n *yaml.Node) string {
	var tag string
	if n.Style&yaml.TaggedStyle != 0 {
		tag = n.Tag + " "
	}
	var parts []string
	switch n.Kind {
	case yaml.AliasNode:
		return "*" + n.Value
	case yaml.MappingNode:
		for _, e := range Entries(n) {
			parts = append(parts, flow(e.Key())+": "+flow(e.Value()))
		}
		return tag + "{" + strings.Join(parts, ", ") + "}"
	case yaml.SequenceNode:
		for _, item := range n.Content {
			parts = append(parts, flow(item))
		}
		return tag + "[" + strings.Join(parts, ", ") + "]"
	default:
		return tag + flowScalar(n)
	}
}

func flowScalar(n *yaml.Node) string {
	staysPlain := n.Style&^yaml.TaggedStyle == 0 && regexp.MustCompile(`^-*[\w./<][\w./=<-]*$`).MatchString(n.Value)
	switch {
	case isNull(n):
		return "null"
	case staysPlain, n.Tag != "!!str" && n.Style == 0:
		return n.Value
	}
	return strconv.Quote(n.Value) // YAML has all of Go's escapes
}

// block writes an entry of a block mapping, with the comments of its key. step is the indentation of each level.
func block(key, value *yaml.Node, step int) []string {
	lines := commentLines(key.HeadComment)
	heading, comment := flow(key)+":", strings.TrimRight(" "+key.LineComment, " \r")
	if !isBlock(value) {
		return slices.Concat(lines, []string{heading + " " + flow(value) + comment}, commentLines(key.FootComment))
	}
	var inner []string
	for _, e := range Entries(value) {
		inner = append(inner, block(e.Key(), e.Value(), step)...)
	}
	if value.Kind == yaml.SequenceNode {
		for _, item := range value.Content {
			inner = append(inner, "- "+flow(item))
		}
	}
	return slices.Concat(lines, []string{heading + comment}, indented(inner, step))
}

func commentLines(comment string) []string {
	return strings.FieldsFunc(comment, func(r rune) bool { return r == '\n' || r == '\r' })
}

func followAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// fields returns the values of a mapping by their keys, with those of its merge keys, and behind any alias.
func fields(n *yaml.Node) map[string]*yaml.Node {
	all, own := map[string]*yaml.Node{}, map[string]*yaml.Node{}
	for _, e := range Entries(followAlias(n)) {
		value := followAlias(e.Value())
		if e.Key().Tag != "!!merge" {
			own[followAlias(e.Key()).Value] = value
			continue
		}
		merged := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			merged = value.Content
		}
		for _, source := range slices.Backward(merged) { // the first wins
			maps.Copy(all, fields(source))
		}
	}
	maps.Copy(all, own)
	return all
}

// meaning is equal for two nodes that differ only in style, comments, the order of keys, and the use of anchors.
func meaning(n *yaml.Node) string {
	n = followAlias(n)
	var parts []string
	switch {
	case isNull(n):
		return "null"
	case n.Kind == yaml.MappingNode:
		all := fields(n)
		for _, key := range slices.Sorted(maps.Keys(all)) {
			parts = append(parts, strconv.Quote(key), meaning(all[key]))
		}
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			parts = append(parts, meaning(item))
		}
	}
	return n.ShortTag() + strconv.Quote(n.Value) + "(" + strings.Join(parts, " ") + ")"
}

// start returns the offset of a node, or of its anchor or tag. Columns count characters.
func (t File) start(n *yaml.Node) int {
	lines := slices.Collect(strings.Lines(t.Text))
	if n.Line > len(lines) { // YAML knows more line breaks
		return len(t.Text)
	}
	line := []rune(lines[n.Line-1])
	return len(strings.Join(lines[:n.Line-1], "")) + len(string(line[:min(n.Column-1, len(line))]))
}

// skip returns the offset behind a pattern that matches at another.
func (t File) skip(offset int, pattern string) (end int, found bool) {
	match := regexp.MustCompile(`^(?:` + pattern + `)`).FindStringIndex(t.Text[offset:])
	if match == nil {
		return 0, false
	}
	return offset + match[1], true
}

const (
	gap        = `(?:\s|#.*\n)*`
	properties = `(?:[&!][^\s,\[\]{}]*` + gap + `)*` // an anchor and a tag
)

// inside returns the offset behind the opening bracket of a node in flow style.
func (t File) inside(n *yaml.Node) (int, bool) { return t.skip(t.start(n), properties+`[\[{]`) }

// end returns the offset behind a node. It finds none in block style, for a plain scalar of several lines, or for an absent value.
func (t File) end(n *yaml.Node) (offset int, found bool) {
	switch {
	case n.Kind == yaml.AliasNode:
		return t.skip(t.start(n), regexp.QuoteMeta("*"+n.Value))
	case n.Style&yaml.DoubleQuotedStyle != 0:
		return t.skip(t.start(n), properties+`"(?:\\(?s:.)|[^"\\])*"`)
	case n.Style&yaml.SingleQuotedStyle != 0:
		return t.skip(t.start(n), properties+`'(?:''|[^'])*'`)
	case n.Kind == yaml.ScalarNode && n.Value != "":
		return t.skip(t.start(n), properties+regexp.QuoteMeta(n.Value))
	case n.Style&yaml.FlowStyle == 0:
		return 0, false
	case len(n.Content) == 0:
		offset, found = t.inside(n)
	default:
		offset, found = t.end(n.Content[len(n.Content)-1])
	}
	if !found {
		return 0, false
	}
	return t.skip(offset, gap+`,?`+gap+`[\]}]`)
}
