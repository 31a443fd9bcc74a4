// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/duration"
)

// RecoveryTarget is the parsed value of PGQUORUM_RESTORE, or of --at. Without Time, LSN, Point and Month it is the end of the archive.
type RecoveryTarget struct {
	Line string // repository ID; empty: the time decides
	Time time.Time
	// Partial replays up to the first missing or corrupt segment, which is otherwise an error.
	Partial bool

	LSN   cluster.LSN // the records that begin before it are replayed
	Point string      // the newest restore point of this name
	Month string      // the monthly backup of this month, such as 2026-12
}

// timeLayouts are the timestamp formats of RFC 3339, Postgres and pgquorum status, with spaces removed.
var timeLayouts = []string{
	"2006-01-02T15:04:05Z07:00", "2006-01-02T15:04:05-07", "2006-01-02T15:04:05-0700", "2006-01-02T15:04:05UTC",
	"2006-01-02T15:04Z07:00", "2006-01-02T15:04-07", "2006-01-02T15:04-0700", "2006-01-02T15:04UTC",
}

const pointPrefix = "point:"

// ParseRecoveryTarget parses latest, partial, a timestamp, "10m ago", an LSN, point:NAME or monthly:2026-12, optionally after a repository
// ID, as in 3f9a2c1b-18@latest.
func ParseRecoveryTarget(text string) (RecoveryTarget, error) { return parseTarget(text, time.Now()) }

func parseTarget(text string, now time.Time) (m RecoveryTarget, err error) {
	if id, rest, ok := strings.Cut(text, "@"); ok && !strings.HasPrefix(text, pointPrefix) {
		m.Line, text = id, rest
	}
	m.Partial = text == "partial"
	if m.Partial || text == "latest" {
		return m, nil
	}
	if name, ok := strings.CutPrefix(text, pointPrefix); ok && name != "" {
		m.Point = name
		return m, nil
	}
	if month, ok := strings.CutPrefix(strings.ToLower(text), monthlyPrefix); ok {
		if _, err := time.Parse(monthLayout, month); err != nil {
			return m, errors.New("must name a year and a month, such as monthly:2026-12: pgquorum backups lists them")
		}
		m.Month = month
		return m, nil
	}
	if lsn, err := cluster.ParseLSN(text); err == nil && lsn != 0 {
		m.LSN = lsn
		return m, nil
	}
	if ago := parseAgo(text); ago > 0 {
		m.Time = now.Add(-ago).UTC().Truncate(time.Millisecond)
		return m, nil
	}
	text = strings.ReplaceAll(strings.Replace(text, " ", "T", 1), " ", "")
	for _, form := range timeLayouts {
		if m.Time, err = time.Parse(form, text); err == nil && !m.Time.IsZero() {
			return m, nil
		}
	}
	for _, form := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if _, err := time.Parse(form, text); err == nil {
			return m, fmt.Errorf("must be a time with its zone: add Z for UTC, or an offset as in %s+01:00", text)
		}
	}
	return m, errors.New(`must be latest, partial, or a time with its zone, such as 2026-12-17T05:59:00+01:00; ` +
		`or "10 minutes ago" (in days, hours, minutes or seconds), an LSN, monthly:2026-12, or point:NAME for a restore point`)
}

// parseAgo returns zero unless text is like "1d12h ago" or "1 minute ago".
func parseAgo(text string) time.Duration {
	length, found := strings.CutSuffix(strings.ToLower(strings.TrimSpace(text)), " ago")
	if !found {
		return 0
	}
	d, _ := duration.Parse(length)
	return d
}

// String returns a text that parses to the same target at any later time.
func (m RecoveryTarget) String() string {
	text := "latest"
	switch {
	case m.Partial:
		text = "partial"
	case m.Point != "":
		text = pointPrefix + m.Point
	case m.Month != "":
		text = monthlyPrefix + m.Month
	case m.LSN != 0:
		text = m.LSN.String()
	case !m.Time.IsZero():
		text = m.Time.UTC().Format(time.RFC3339Nano)
	}
	if m.Line != "" {
		return m.Line + "@" + text
	}
	return text
}

// isEnd reports whether the target is where the WAL ends.
func (m RecoveryTarget) isEnd() bool {
	return m.Time.IsZero() && m.LSN == 0 && m.Point == "" && m.Month == ""
}

// findLastRecord returns the start of the last record to replay (PROTOCOL 19.9), or zero for all of the WAL.
func (p *RestorePlan) findLastRecord(ctx context.Context, spool string) (cluster.LSN, error) {
	if p.lastRecord != 0 || p.Time.IsZero() {
		return p.lastRecord, nil
	}
	// PlanRestore reads no WAL.
	found, err := Search{Spool: filepath.Join(spool, "search"), Steps: p.Steps}.findIn(ctx, p.Line, RecoveryTarget{Time: p.Time}, false)
	if err != nil {
		return 0, err
	}
	return found.lastRecord, nil
}
