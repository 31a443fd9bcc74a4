// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// A standby cluster has its source's bytes, but runs in another image and has its own configuration files. This file
// compares the two. If the collation versions differ, indexes may give wrong answers, so the gate stays closed:
// pg_hba.conf rejects all clients. Preview lists every known difference for an operator who considers a promotion.

const (
	compareInterval = 5 * time.Minute
	compareTimeout  = time.Minute
)

// collationCheck keeps readers off a copy whose indexes may be sorted differently (PROTOCOL 23.9).
type collationCheck struct {
	due      time.Time // zero: this run of Postgres is unchecked
	mismatch error
	open     bool // the gate
}

// admit opens the gate while the collations match, and returns why it is closed.
func (c *collationCheck) admit(ctx context.Context, of pgctl.SourceCopy) error {
	why := c.run(ctx, of)
	if open := why == nil; open != c.open {
		ctx, cancel := context.WithTimeout(ctx, compareTimeout)
		defer cancel()
		if err := of.Admit(ctx, open); err != nil {
			return errors.Join(why, err)
		}
		c.open = open
	}
	return why
}

func (c *collationCheck) run(ctx context.Context, of pgctl.SourceCopy) error {
	if time.Now().Before(c.due) {
		return c.mismatch
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	switch found, err := of.Compare(ctx); {
	case err != nil && c.due.IsZero():
		return fmt.Errorf("this node gets no readers until its collations are compared with the source's: %w", err)
	case err != nil: // the last result stands
	case len(found.Sorted) > 0: // the collations whose versions differ
		c.mismatch = errors.New("this node gets no readers, because its indexes may give wrong answers: " + found.FirstSorted +
			". Use an image on the same release of the same system as the source, or run pgquorum reindex after the promotion")
	default:
		c.mismatch = nil
	}
	c.due = time.Now().Add(compareInterval)
	if c.mismatch != nil { // replay may bring the correction
		c.due = time.Now().Add(configInterval)
	}
	return c.mismatch
}

// Preview lists what would differ from the source, or be lost, if the standby cluster were promoted. offers are the
// nodes' latest reports about themselves.
func (f *Follower) Preview(ctx context.Context, offers []cluster.Offer) (string, error) {
	if s, _ := f.Status(); s.Replayed == 0 {
		return "", errors.New("this node has no running copy of the source yet: see pgquorum status")
	}
	release, err := f.takeTurn(ctx) // only one goroutine uses the source at a time
	if err != nil {
		return "", err
	}
	defer release()
	var all []string
	list := func(topic string, texts ...string) {
		for _, text := range texts {
			all = append(all, topic+": "+strings.ReplaceAll(text, "\n", "; "))
		}
	}
	answers := f.source.ask(ctx, true)
	i, err := choose(answers, f.recorded().System, f.chosen)
	if err == nil && f.takesConfig(answers[i]) { // not from a site that has only an older copy of this one's
		f.config.refresh(ctx, f.source, i, true)
		err = f.config.failure
	}
	if err != nil {
		list("source", "this list may be outdated: "+err.Error())
	}
	if err := checkPeers(offers); err != nil {
		list("nodes", err.Error())
	}
	for _, o := range offers {
		if o.Follow != nil && o.Follow.Failure != "" {
			list(string(o.Name), o.Follow.Failure)
		}
	}
	found, err := f.config.copy().Compare(ctx)
	if err != nil {
		return "", fmt.Errorf("examine this node's databases: %w", err)
	}
	list("tables", found.Unlogged...)
	list("indexes", slices.Concat(found.Sorted, found.NotCopied)...)
	list("extensions", found.Differs...)
	if all = append(f.config.differences(), all...); len(all) == 0 {
		return "no setting, rule, table, slot or index would differ from the source after a promotion", nil
	}
	return "after a promotion, this would differ from the source:\n" + strings.Join(all, "\n"), nil
}
