// SPDX-License-Identifier: Apache-2.0

package composetext

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Merged is a compose file with an overlay written into it.
type Merged struct {
	Text string
	// Copies are the entries, such as services.db.volumes, that had their value from an anchor, and no longer follow it.
	Copies []string
}

// Merge returns one file that means to Compose what the two do together. It changes nothing that the file has already.
//
// The overlay has no anchors or tags. Its environment, depends_on and networks are mappings, and its volumes have the short form.
func Merge(text, overlay string) (Merged, error) {
	f, err := parseChecked(text)
	if err != nil {
		return Merged{}, err
	}
	additions, err := parseChecked(overlay)
	if err != nil {
		return Merged{}, err
	}
	if breaks := strings.IndexAny(strings.ReplaceAll(text, "\r\n", "\n\n"), "\r\u0085\u2028\u2029"); breaks >= 0 { // YAML may count more lines than we
		return Merged{}, fmt.Errorf("line %d: it has an unusual line break: remove that, or save the file with LF or CR LF", strings.Count(text[:breaks], "\n")+1)
	}
	e := editor{File: f, lineEnd: "\n", step: 2}
	if first, _, _ := strings.Cut(text, "\n"); strings.HasSuffix(first, "\r") {
		e.lineEnd = "\r\n"
	}
	if services, found := Child(f.Roots[0], "services"); found && isBlockMapping(services.Value()) {
		e.step = services.Value().Content[0].Column - services.Key().Column
	}
	err = e.mergeMapping(nil, additions.Roots[0])
	if refused, hasLine := errors.AsType[lineError](err); hasLine {
		refused.line = lineBefore(text, e.Text, refused.line)
		err = refused
	}
	if err != nil {
		return Merged{}, err
	}
	return Merged{e.Text, e.copies}, nil
}

// lineBefore returns the number that a line of the edited text has in the original. Edits add lines, and change few.
func lineBefore(original, edited string, line int) int {
	before, after := strings.Split(original, "\n"), strings.Split(edited, "\n")
	line = min(line, len(after))
	for at := min(line, len(before)); at >= max(line-len(after)+len(before), 1); at-- {
		if before[at-1] == after[line-1] {
			return at
		}
	}
	return min(line, len(before))
}

func (e *editor) mergeMapping(path []string, overlay *yaml.Node) error {
	for _, addition := range Entries(overlay) {
		if err := e.mergeEntry(path, addition.Key(), addition.Value()); err != nil {
			return err
		}
	}
	return nil
}

func (e *editor) mergeEntry(above []string, key, value *yaml.Node) error {
	path := append(slices.Clone(above), key.Value)
	old := e.lookup(path)
	onlyDeclares := value.Kind == yaml.MappingNode && len(value.Content) == 0
	switch {
	case old != nil && (onlyDeclares || meaning(old) == meaning(value)):
		return nil
	case isNull(old), key.Value == "entrypoint", key.Value == "command", key.Value == "test":
	case old.Kind == yaml.SequenceNode:
		return e.mergeIntoSequence(path, value)
	case old.Kind == yaml.MappingNode && value.Kind == yaml.MappingNode:
		return e.mergeMapping(path, value)
	case value.Kind != yaml.ScalarNode:
		return lineError{old.Line, key.Value + " has a form that takes no additions: write out its entries there"}
	}
	return e.put(above, key, value)
}

func (e *editor) mergeIntoSequence(path []string, overlay *yaml.Node) error {
	var items []*yaml.Node
	subject := func(item *yaml.Node) string { return item.Value }
	switch path[len(path)-1] {
	case "depends_on":
		if err := e.spellOutDependencies(path); err != nil {
			return err
		}
		return e.mergeMapping(path, overlay)
	case "environment":
		for _, variable := range Entries(overlay) {
			items = append(items, scalar(variable.Key().Value+"="+variable.Value().Value))
		}
		subject = variableName
	case "networks":
		for _, network := range Entries(overlay) {
			items = append(items, network.Key())
		}
	case "volumes":
		items, subject = overlay.Content, mountTarget
	default:
		items = overlay.Content
	}
	for _, item := range items {
		if err := e.putItem(path, item, subject); err != nil {
			return err
		}
	}
	return nil
}

func variableName(item *yaml.Node) string {
	name, _, _ := strings.Cut(item.Value, "=")
	return name
}

// mountTarget reads the long form, or [SOURCE:]TARGET[:OPTIONS], whose source may have colons in a variable's default.
func mountTarget(item *yaml.Node) string {
	if target := fields(item)["target"]; target != nil {
		return target.Value
	}
	target, _, _ := strings.Cut(item.Value[strings.LastIndex(item.Value, ":/")+1:], ":")
	return target
}

// spellOutDependencies turns a list into the mapping that it stands for, because only that can have a condition.
func (e *editor) spellOutDependencies(path []string) error {
	if err := e.own(path); err != nil {
		return err
	}
	list := e.lookup(path)
	started := &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle, Content: []*yaml.Node{scalar("condition"), scalar("service_started")}}
	mapping := &yaml.Node{Kind: yaml.MappingNode, Style: list.Style & yaml.FlowStyle}
	for _, name := range list.Content {
		mapping.Content = append(mapping.Content, followAlias(name), started)
	}
	return e.write(path[:len(path)-1], scalar(path[len(path)-1]), mapping)
}
