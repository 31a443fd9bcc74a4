// SPDX-License-Identifier: Apache-2.0

package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
)

// All returns the checks in the order in which they run, about once a second.
func All() []Check {
	return []Check{LoginLock, UnwritableTables, Connections, RetainedWAL, Archiver, ForgottenSlot, Wraparound, ReadOnlyByUser}
}

// Server is the Postgres that is checked.
type Server interface {
	Query(ctx context.Context, sql string) ([][]string, error)
	FreeBytes() uint64               // on the device of the WAL; unlimited if that is unknown
	CheckWritable(file string) error // the path is relative to the data directory
	UserSetting(name string) string  // as the configuration files and the arguments have it
}

// Check finds one kind of problem.
type Check struct {
	Code                 cluster.ProblemCode
	Severity             cluster.Severity
	OnPrimary, OnStandby bool
	Blocks               bool // while it finds something, the later queries would hang
	SQL                  string
	// Judge returns the texts for one row, or the zero value if the row is in order. It may raise the severity.
	Judge func(s Server, row []string) cluster.Problem
	// Measure takes what the metrics need from one row. It may be nil.
	Measure func(f *Figures, row []string)
}

// Figures are what the checks have measured.
type Figures struct {
	TransactionIDAge, MultixactIDAge uint64 // in the database in which they are highest
}

// maxPerCheck keeps one check from filling the status.
const maxPerCheck = 3

// Checker runs checks repeatedly. The zero value is ready.
type Checker struct {
	last    atomic.Pointer[cluster.Problems]
	figures atomic.Pointer[Figures]
}

// Figures returns the last measurements, or nil if there are none yet.
func (k *Checker) Figures() *Figures { return k.figures.Load() }

// Run runs checks until one fails or blocks. The rest keep their last findings: those problems have not ended.
func (k *Checker) Run(ctx context.Context, s Server, primary bool, checks ...Check) (all cluster.Problems, err error) {
	blocked := false
	for _, c := range checks {
		if (primary && !c.OnPrimary) || (!primary && !c.OnStandby) {
			continue
		}
		var found cluster.Problems
		if !blocked && err == nil {
			found, err = k.run(ctx, s, c)
		}
		if last := k.last.Load(); last != nil && (blocked || err != nil) {
			found = last.With(c.Code)
		}
		all, blocked = append(all, found...), blocked || (c.Blocks && len(found) > 0)
	}
	k.last.Store(new(slices.Clone(all)))
	return all, err
}

func (k *Checker) run(ctx context.Context, s Server, c Check) (found cluster.Problems, err error) {
	rows, err := s.Query(ctx, c.SQL)
	if err != nil {
		return nil, fmt.Errorf("check for %s: %w", c.Code, err)
	}
	for _, row := range rows {
		if p := c.Judge(s, row); p.Summary != "" && len(found) < maxPerCheck {
			p.Code, p.Severity = c.Code, cmp.Or(p.Severity, c.Severity)
			found = append(found, p)
		}
	}
	if c.Measure != nil {
		k.measure(c, rows)
	}
	return found, nil
}

func (k *Checker) measure(c Check, rows [][]string) {
	f := *cmp.Or(k.figures.Load(), &Figures{})
	for _, row := range rows {
		c.Measure(&f, row)
	}
	k.figures.Store(&f)
}

// number reads a column. NULL and negative numbers are zero.
func number(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}
