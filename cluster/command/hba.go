// SPDX-License-Identifier: Apache-2.0

package command

import (
	"errors"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// The descriptions of the `pgquorum hba` commands, which edit the pg_hba.conf that the cluster replicates to all nodes.
// Their command line, HTTP routes and SQL functions are made from these. On the command line, a rule may be one quoted
// argument or several words.

// Parameters of the commands for pg_hba.conf.
var (
	Rule       = Param{Name: "rule", Kind: KindText, Positional: true, Help: "a line of pg_hba.conf"}
	RuleNumber = Param{Name: "number", Flag: "at", Kind: KindRuleNumber, Placeholder: "N"}

	newRule = Rule.required("give the rule, such as: host shop app 10.0.0.0/8 scram-sha-256")
)

func hbaCommands() []Spec {
	return []Spec{
		{
			Op: "hba list", Help: "list the rules of pg_hba.conf, with their numbers",
			Params:   []Param{JSON, Node.described("list the rules of NODE, and not of this node")},
			Examples: []Example{{"", "the rules of this node, with their numbers"}},
		},
		{
			Op: cluster.OpHBAAdd, Help: "add a rule to pg_hba.conf on all nodes",
			Params: []Param{
				newRule,
				RuleNumber.described("make it rule number N; the default is 1, because the first rule that matches decides"),
				Timeout,
			},
			Words: ruleWords, Synopsis: "RULE...",
			Build: buildRule, Route: "POST /hba/add", Functions: function(newRule, RuleNumber), Awaited: true,
			Examples: []Example{
				{"hostssl shop app 10.0.0.0/8 scram-sha-256", "as the first rule"},
				{"'host all guest all reject' --at 3", "as the third rule"},
			},
		},
		{
			Op: cluster.OpHBARemove, Help: "remove a rule from pg_hba.conf on all nodes",
			Params: []Param{Rule, RuleNumber.positional().described("the number of the rule to remove"), Timeout},
			Words:  ruleOrNumberWords, Synopsis: "N|RULE...",
			Build: buildRemoval, Route: "POST /hba/remove", Functions: function(Rule, RuleNumber), Awaited: true,
			Examples: []Example{{"3", "by its number in pgquorum hba list"}, {"host all guest all reject", "by its text"}},
		},
	}
}

// ruleWords joins the fields of a rule. A field with a space has lost its quotes to the shell, and gets them back.
func ruleWords(words []string, a Args) error {
	fields := slices.Clone(words)
	for i, field := range fields {
		if i > 0 && strings.ContainsAny(field, " \t#") && !strings.Contains(field, `"`) {
			fields[i] = `"` + field + `"`
		}
	}
	return a.Add(Rule, strings.Join(fields, " "))
}

func ruleOrNumberWords(words []string, a Args) error {
	switch {
	case len(words) == 0 || !isNumber(words[0]):
		return ruleWords(words, a)
	case len(words) > 1:
		return errors.New("give one number at a time: the later rules get new ones")
	}
	return a.Add(RuleNumber, words[0])
}

func buildRule(a Args) (cluster.Request, error) {
	switch rule := strings.TrimSpace(a.Text(Rule)); len(cluster.ConfigRules(rule)) {
	case 0:
		return cluster.Request{}, errors.New(newRule.Missing)
	case 1:
		return cluster.Request{Config: &cluster.ConfigRequest{Rule: rule, Number: int(a.Number(RuleNumber))}}, nil
	}
	return cluster.Request{}, errors.New("give one rule at a time")
}

func buildRemoval(a Args) (cluster.Request, error) {
	switch byNumber := a.Given(RuleNumber); {
	case byNumber == (a.Text(Rule) != ""): // both, or neither
		return cluster.Request{}, errors.New("give either the rule or its number: pgquorum hba list shows them")
	case byNumber:
		return cluster.Request{Config: &cluster.ConfigRequest{Number: int(a.Number(RuleNumber))}}, nil
	}
	return buildRule(a)
}
