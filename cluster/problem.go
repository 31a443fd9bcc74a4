// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strings"
)

// Whatever is wrong with a node or the cluster is reported in one form, a Problem, which the status, the metrics and
// the notifications share. Anyone may read those, but a message of Postgres may contain data. So a Problem keeps what
// it quotes of Postgres apart, in Detail.

// ProblemCode names a kind of problem. Users alert on it, so it never changes. It is written where the problem is
// found, and has a row in docs/guides/troubleshooting.md.
type ProblemCode string

// The codes that more than one package needs.
const (
	ProblemNoPrimary      ProblemCode = "no_primary"
	ProblemPlain          ProblemCode = "plain_server"
	ProblemBackupWindow   ProblemCode = "backup_window_shortened"
	ProblemNotRedundant   ProblemCode = "not_redundant"
	ProblemCommitsWait    ProblemCode = "commits_wait"
	ProblemReadOnly       ProblemCode = "read_only"
	ProblemOneCopy        ProblemCode = "one_copy"
	ProblemPaused         ProblemCode = "paused"
	ProblemUpdate         ProblemCode = "update_unfinished"
	ProblemImageDiffers   ProblemCode = "image_differs"
	ProblemNotReplicated  ProblemCode = "not_replicated"
	ProblemConfigHeld     ProblemCode = "config_held"
	ProblemConfigInvalid  ProblemCode = "config_invalid"
	ProblemFileAccess     ProblemCode = "files_inaccessible"
	ProblemConnections    ProblemCode = "connections_exhausted"
	ProblemWALRetained    ProblemCode = "wal_retained"
	ProblemBackupUnset    ProblemCode = "backup_unset"
	ProblemBackupPartial  ProblemCode = "backup_partial"
	ProblemBackupFailing  ProblemCode = "backup_failing"
	ProblemBackupBehind   ProblemCode = "backup_behind"
	ProblemBackupUntested ProblemCode = "backup_untested"
	ProblemBackupNone     ProblemCode = "backup_none"
	ProblemBackupOld      ProblemCode = "backup_old"
	ProblemRollbackLost   ProblemCode = "rollback_lost"
	ProblemPostgresExited ProblemCode = "postgres_exited"
	ProblemTaskFailed     ProblemCode = "task_failed"
	ProblemClientsRefused ProblemCode = "clients_refused"
	ProblemGatewayGone    ProblemCode = "gateway_gone"
	ProblemGatewayAway    ProblemCode = "gateway_away"
	ProblemFollowFailing  ProblemCode = "follow_failing"
	ProblemClock          ProblemCode = "clock_differs"
)

// OfBackups reports whether the problem concerns the backups. The codes of all those, and of no others, begin alike.
func (c ProblemCode) OfBackups() bool { return strings.HasPrefix(string(c), "backup_") }

// Severity is how urgent a problem is.
type Severity string

// The severities.
const (
	SeverityCritical Severity = "critical" // clients fail, or commits are at risk
	SeverityError    Severity = "error"    // an operator is needed
	SeverityWarning  Severity = "warning"  // it can wait, or may be intended
)

// Problem is one thing that is wrong with a node or with the cluster.
type Problem struct {
	Code     ProblemCode `json:"code"`              // Stable. The troubleshooting guide lists all codes.
	Severity Severity    `json:"severity"`          // critical, error or warning.
	Node     NodeName    `json:"node,omitempty"`    // Absent if it concerns the whole cluster.
	Summary  string      `json:"summary"`           // What is wrong.
	Remedy   string      `json:"remedy,omitempty"`  // What to do. Absent if that depends on the cause.
	Detail   string      `json:"detail,omitempty"`  // It may quote data, so only authenticated readers get it.
	Command  string      `json:"command,omitempty"` // The remedy, or its next step, as a command for the node that has answered. The text says what it costs.
}

// NewProblem returns a problem whose text may be that of an error. What it quotes of Postgres becomes the Detail.
func NewProblem(code ProblemCode, severity Severity, text, remedy string) Problem {
	summary, detail := CutQuote(text)
	return Problem{Code: code, Severity: severity, Summary: summary, Remedy: remedy, Detail: detail}
}

// CutQuote splits a sentence where it begins to quote Postgres, whose messages may contain data. It is for what exists
// only as text: errors, and the stored history.
func CutQuote(text string) (ours, quote string) {
	ours = text
	// The last mark is for a history that 0.2.0 has stored, which quotes an error in pg_hba.conf without its severity.
	for _, mark := range [...]string{": FATAL:", ": PANIC:", ": ERROR:", ", if there were any:"} {
		if i := strings.Index(ours, mark); i >= 0 {
			ours = ours[:i+strings.IndexByte(mark, ':')]
		}
	}
	return ours, strings.TrimLeft(text[len(ours):], ": ")
}

// Serious reports whether the problem needs an operator now.
func (p Problem) Serious() bool { return p.Severity != SeverityWarning }

// Public returns the problem without its Detail.
func (p Problem) Public() Problem {
	if p.Detail != "" && p.Remedy == "" {
		p.Remedy = "`pgquorum status` shows the details"
	}
	p.Detail = ""
	return p
}

// Brief is String for a text that anyone may come to read. From such a text only a quote of Postgres can be cut off later,
// so any other Detail is left out here.
func (p Problem) Brief() string {
	if public, _ := CutQuote(p.String()); public != p.Summary {
		p = p.Public()
	}
	return p.String()
}

// String joins the summary, the detail and the remedy. A remedy that begins with a capital is a sentence of its own.
func (p Problem) String() string {
	text := p.Summary
	if p.Detail != "" {
		text += ": " + p.Detail
	}
	switch {
	case p.Remedy == "":
		return text
	case 'A' <= p.Remedy[0] && p.Remedy[0] <= 'Z':
		return text + ". " + p.Remedy
	case strings.Contains(text, ": "):
		return text + "; " + p.Remedy
	}
	return text + ": " + p.Remedy
}

// Problems is a list of problems, with likely causes before their effects.
type Problems []Problem

// Add appends a NewProblem, unless text is empty.
func (l *Problems) Add(code ProblemCode, severity Severity, text, remedy string) {
	if text != "" {
		*l = append(*l, NewProblem(code, severity, text, remedy))
	}
}

// Advise gives the problems of a code their Command.
func (l Problems) Advise(code ProblemCode, command string) {
	for i := range l {
		if l[i].Code == code {
			l[i].Command = command
		}
	}
}

// On returns the problems of a node or, for "", those of the whole cluster.
func (l Problems) On(node NodeName) Problems {
	return slices.DeleteFunc(slices.Clone(l), func(p Problem) bool { return p.Node != node })
}

// With returns the problems that have one of the codes.
func (l Problems) With(codes ...ProblemCode) Problems {
	return slices.DeleteFunc(slices.Clone(l), func(p Problem) bool { return !slices.Contains(codes, p.Code) })
}

// OfBackups returns the problems that concern the backups.
func (l Problems) OfBackups() Problems {
	return slices.DeleteFunc(slices.Clone(l), func(p Problem) bool { return !p.Code.OfBackups() })
}

// Serious reports whether any of the problems is.
func (l Problems) Serious() bool { return slices.ContainsFunc(l, Problem.Serious) }

// Trouble returns the first serious problem, or the zero value, whose text is empty.
func (l Problems) Trouble() Problem {
	if i := slices.IndexFunc(l, Problem.Serious); i >= 0 {
		return l[i]
	}
	return Problem{}
}
