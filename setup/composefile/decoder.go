// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/mattn/go-shellwords"
	"go.yaml.in/yaml/v4"
)

// Compose allows most values in several forms: a string or a list, a list or a mapping, with ${VARIABLES} and YAML
// aliases. The methods here reduce a YAML node to one form. They return no error: the decoder keeps the first, with its
// file and line, and the caller checks it once for each file.
//
// This runs in a container, without the user's shell. A variable that only the shell could set stays in the value as
// ${NAME}.

// decoder reads the values of one file, in each form that Compose allows. An absent node reads as empty.
type decoder struct {
	read      ReadFile
	variables Variables
	file      string
	dir       string // what its paths are relative to; empty: the project's directory
	depth     int    // of extends
	err       error  // the first

	readCompose      ReadFile  // read, for a compose file
	projectVariables Variables // without those that an include adds
	uninheritable    error     // why no other service can extend one of this file and get the same values
}

func (d *decoder) fail(n yaml.Node, err error) {
	if d.err == nil && err != nil {
		d.err = fmt.Errorf("%s, line %d: %w", d.file, n.Line, err)
	}
}

// isRelative is false also for a path that begins with a variable or a Windows drive.
func isRelative(name string) bool {
	hasDrive := len(name) > 1 && name[1] == ':'
	return !path.IsAbs(name) && !strings.HasPrefix(name, "~") && !strings.HasPrefix(name, "${") && !hasDrive
}

// path makes a relative path of the file relative to the project's directory.
func (d *decoder) path(name string) string {
	if rest, found := strings.CutPrefix(name, "${PWD}"); found { // people run Compose in the project's directory
		return path.Clean("." + rest)
	}
	if rest, found := strings.CutPrefix(name, "${HOME}"); found {
		return "~" + rest
	}
	if !isRelative(name) {
		return name
	}
	return path.Join(d.dir, name)
}

// resolve follows an alias. null, and Compose's tag !reset, give the zero node, which reads as absent.
func resolve(n yaml.Node) yaml.Node {
	if n.Kind == yaml.AliasNode {
		n = *n.Alias
	}
	if n.Tag == "!reset" || n.Tag == "!!null" {
		return yaml.Node{}
	}
	return n
}

func (d *decoder) decode[T any](n yaml.Node) (value T) {
	n = resolve(n)
	d.fail(n, n.Decode(&value))
	return value
}

func (d *decoder) expand(n yaml.Node, raw string) Text {
	text, err := d.variables.expand(raw)
	d.fail(n, err)
	return text
}

func (d *decoder) text(n yaml.Node) Text    { return d.expand(n, d.decode[string](n)) }
func (d *decoder) value(n yaml.Node) string { return d.text(n).Value }

func (d *decoder) boolean(n yaml.Node) bool {
	return slices.Contains([]string{"true", "yes", "y", "on"}, strings.ToLower(d.value(n)))
}

// list reads a sequence, or a single value.
func (d *decoder) list(n yaml.Node) []yaml.Node {
	if resolve(n).Kind == yaml.ScalarNode {
		return []yaml.Node{n}
	}
	return d.decode[[]yaml.Node](n)
}

func (d *decoder) values(n yaml.Node) (values []string) {
	for _, item := range d.list(n) {
		values = append(values, d.value(item))
	}
	return values
}

// longForm reads a mapping, or a string that stands for one of its keys.
func (d *decoder) longForm(n yaml.Node, key string) mapping {
	if resolve(n).Kind == yaml.ScalarNode {
		return mapping{key: n}
	}
	return d.decode[mapping](n)
}

// pairs reads a mapping, or a sequence of NAME and NAME=VALUE.
func (d *decoder) pairs(n yaml.Node) mapping {
	if resolve(n).Kind != yaml.SequenceNode {
		return d.decode[mapping](n)
	}
	pairs := mapping{}
	for _, item := range d.list(n) {
		name, raw, hasValue := strings.Cut(d.decode[string](item), "=")
		var value yaml.Node
		if hasValue {
			value = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: raw, Line: item.Line}
		}
		pairs[d.expand(item, name).Value] = value
	}
	return pairs
}

// words reads a command.
func (d *decoder) words(n yaml.Node) []string {
	if resolve(n).Kind != yaml.ScalarNode {
		return d.values(n)
	}
	words, err := shellwords.Parse(d.value(n))
	d.fail(n, err)
	return words
}

func (d *decoder) addresses(nodes ...yaml.Node) (all []netip.Addr) {
	for _, n := range nodes {
		if addr, err := netip.ParseAddr(d.value(n)); err == nil {
			all = append(all, addr)
		}
	}
	return all
}
