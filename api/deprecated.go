// SPDX-License-Identifier: Apache-2.0

// Names of earlier releases. They keep programs compiling that were written against them.

package api

import (
	"context"
	"net/url"
	"strconv"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/command"
)

// Deprecated: Use [Execute].
func CarryOut(ctx context.Context, o Options, r cluster.Request) status.Outcome {
	return Execute(ctx, o, r)
}

// Deprecated: Use [ParseStoreConditions].
func Conditions(c *cluster.StoreCommand, q url.Values) error { return ParseStoreConditions(c, q) }

// Deprecated: Use [Counters.RogueSender].
func (c *Counters) Pretender() { c.RogueSender() }

// Deprecated: Use [CommandBody].
type Order = CommandBody

// Deprecated: The handlers parse times themselves.
func ParseSchedule(text string) (unixMS int64, err error) { return command.ParseSchedule(text) }

// Deprecated: The handlers validate rules themselves.
func RuleRequest(op cluster.Op, rule string, number *int) (cluster.Request, error) {
	a := command.Args{}
	err := a.Add(command.Rule, rule)
	if err == nil && number != nil {
		err = a.Add(command.RuleNumber, strconv.Itoa(*number))
	}
	if err != nil {
		return cluster.Request{}, err
	}
	return command.Named(op).Request(a)
}
