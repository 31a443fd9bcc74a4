// SPDX-License-Identifier: Apache-2.0

package cluster

// RuleID is a rule's number: a letter for the table, hundreds for the section. It appears in every log line, event,
// metric label and history record that the rule causes.
type RuleID string

// Rule is one row of a table that makes an outcome O from a view V. The first row whose When holds decides. In every
// table the last row always holds.
type Rule[V, O any] struct {
	ID    RuleID
	Cites string // the rules of the protocol that it carries out
	Doc   string // why the row exists
	When  func(*V) bool
	Then  func(*V) O
}

// Decision is the outcome of a table, and the rule that decided it.
type Decision[O any] struct {
	Rule    RuleID
	Outcome O
}

// Decide evaluates a table.
func Decide[V, O any](table []Rule[V, O], v *V) Decision[O] {
	for i := range table {
		if table[i].When(v) {
			return Decision[O]{Rule: table[i].ID, Outcome: table[i].Then(v)}
		}
	}
	panic("cluster: a rule table without a last row")
}
