// SPDX-License-Identifier: Apache-2.0

package cluster

import "strings"

// The answer to an operator's command. A script must know whether it is safe to try again, so the answer tells a
// refusal from a failure, and both from an outcome that is not known yet.

// Outcome is how a request has ended.
type Outcome string

// The outcomes.
const (
	OutcomeDone    Outcome = "done"
	OutcomeRefused Outcome = "refused" // nothing has changed
	OutcomeFailed  Outcome = "failed"  // it has ended without its effect, and may have changed something
	OutcomeUnknown Outcome = "unknown" // it may still take effect
)

// Response answers a Request when it has ended. Outcome.Response makes one.
type Response struct {
	ID  uint64 `json:"id"`
	OK  bool   `json:"ok"`  // the outcome is OutcomeDone
	Msg string `json:"msg"` // for people: the result, or the reason why there is none

	Outcome Outcome `json:"outcome,omitempty"`
	// NeedsConfirmation: Msg says what would be lost, and has the command that goes ahead.
	NeedsConfirmation bool `json:"needs_confirmation,omitempty"`
}

// NothingDoneSuffix ends the message of a refusal.
const NothingDoneSuffix = "; nothing was done"

// Response returns a response with this outcome.
func (o Outcome) Response(msg string) Response {
	if o == OutcomeRefused {
		msg += NothingDoneSuffix
	}
	return Response{OK: o == OutcomeDone, Msg: msg, Outcome: o}
}

// Reason returns the message for use inside another one, where "nothing was done" may not hold.
func (r Response) Reason() string { return strings.TrimSuffix(r.Msg, NothingDoneSuffix) }
