// SPDX-License-Identifier: Apache-2.0

package command

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/duration"
)

// A parameter is described once for the command line, HTTP and SQL. Each of these passes its values as text to
// Args.Add, which validates them by the parameter's Kind. So a value is accepted or refused alike, from wherever it
// comes.

// Kind is the type of a parameter. It decides how a value is validated and completed, and its type in JSON and SQL.
type Kind int

// The kinds.
const (
	KindBool Kind = iota
	KindText
	KindKeyVersion // the key-value store validates it
	KindDuration
	KindTime
	KindNode
	KindAnyNode // a node, or empty to leave the choice to the cluster
	KindSetting // the name of one
	KindVersion // of the configuration
	KindRuleNumber
)

// Param is a parameter of a command.
type Param struct {
	Name        string // in SQL, and by default also in JSON and, with dashes, as a flag
	Kind        Kind
	Help        string
	Placeholder string // for its value in the help
	Missing     string // the error if it is left out; empty: it is optional
	List        bool   // it takes any number of values

	Positional  bool   // on the command line it is no flag
	Flag, Short string // its flag if that differs from Name, and one of a single letter
	Default     string // on the command line

	JSON      string // its key in an HTTP body if that differs from Name
	NotInBody bool   // an HTTP body cannot have it

	SQLDefault string // an expression, if neither NULL nor false
}

// Parameters that several commands have.
var (
	JSON    = Param{Name: "json", NotInBody: true, Help: "print JSON, with stable fields"}
	Node    = Param{Name: "node", Kind: KindNode, Placeholder: "NODE"}
	Timeout = Param{Name: "timeout", Kind: KindDuration, Placeholder: "duration", Default: "5m0s", NotInBody: true, Help: "how long to wait for the result"}
)

func (p Param) described(help string) Param    { p.Help = help; return p }
func (p Param) required(missing string) Param  { p.Missing = missing; return p }
func (p Param) withDefault(value string) Param { p.Default = value; return p }
func (p Param) positional() Param              { p.Positional = true; return p }

// FlagName returns the name of its flag, without the leading dashes.
func (p Param) FlagName() string { return cmp.Or(p.Flag, strings.ReplaceAll(p.Name, "_", "-")) }

// Key returns its key in an HTTP body.
func (p Param) Key() string { return cmp.Or(p.JSON, p.Name) }

// Types returns the names of the kind in JSON Schema and in SQL.
func (k Kind) Types() (json, sql string) {
	switch k {
	case KindBool:
		return "boolean", "boolean"
	case KindKeyVersion, KindVersion, KindRuleNumber:
		return "integer", "bigint"
	case KindDuration:
		return "string", "interval"
	case KindTime:
		return "string", "timestamptz"
	default:
		return "string", "text"
	}
}

// value is a parsed argument. Bools, durations and times (in Unix ms) are numbers too.
type value struct {
	text      string
	number    int64
	isDefault bool // the caller has not given it
}

func (k Kind) parse(text string) (v value, err error) {
	v.text = text
	switch k {
	case KindBool:
		if yes, bad := strconv.ParseBool(text); bad != nil {
			err = errors.New("give true or false")
		} else if yes {
			v.number = 1
		}
	case KindVersion:
		v.number, err = parseNumber(text, "a version: they begin with 1, and pgquorum config history lists them")
	case KindRuleNumber:
		v.number, err = parseNumber(text, "the number of a rule: they count from 1, and pgquorum hba list shows them")
	case KindDuration:
		d, ok := duration.Parse(text)
		v.number = int64(d)
		if !ok {
			err = errors.New("give a duration such as 30s, 5m or 2h")
		}
	case KindTime:
		v.number, err = ParseSchedule(text)
	case KindNode, KindAnyNode:
		// An unset variable in a script must not make a command act on all nodes.
		v.text = string(cluster.NameOf(text))
		if text == "" && k == KindNode {
			err = errors.New("the name of the node is empty")
		}
	case KindSetting:
		v.text, err = settingName(text)
	case KindText, KindKeyVersion:
	}
	return v, err
}

func parseNumber(text, what string) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q is not %s", text, what)
	}
	return n, nil
}

// Args are the arguments of one call. One that was left out reads as its default, or else as the zero value.
type Args map[string][]value

// Add validates a value and adds it. Unless the parameter is a list, the last value counts.
func (a Args) Add(p Param, text string) error {
	v, err := p.Kind.parse(text)
	if err == nil {
		a[p.Name] = append(a[p.Name], v)
	}
	return err
}

// Require returns an error if a required one of these parameters is missing.
func (a Args) Require(params []Param) error {
	for _, p := range params {
		if p.Missing != "" && !a.Given(p) {
			return errors.New(p.Missing)
		}
	}
	return nil
}

func (a Args) last(p Param) value {
	if all := a[p.Name]; len(all) > 0 {
		return all[len(all)-1]
	}
	return value{isDefault: true}
}

func (a Args) Given(p Param) bool             { return !a.last(p).isDefault }
func (a Args) Bool(p Param) bool              { return a.last(p).number != 0 }
func (a Args) Number(p Param) int64           { return a.last(p).number }
func (a Args) Duration(p Param) time.Duration { return time.Duration(a.last(p).number) }
func (a Args) Text(p Param) string            { return a.last(p).text }
func (a Args) Node() cluster.NodeName         { return cluster.NodeName(a.Text(Node)) }

// List returns all values of a parameter.
func (a Args) List(p Param) (texts []string) {
	for _, v := range a[p.Name] {
		texts = append(texts, v.text)
	}
	return texts
}
