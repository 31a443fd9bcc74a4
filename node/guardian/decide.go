// SPDX-License-Identifier: Apache-2.0

package guardian

// Outcome is how a node has ended.
type Outcome string

// The outcomes.
const (
	Stopped  Outcome = "stopped"  // on request, or because Postgres has exited
	Failed   Outcome = "failed"   // it may have left Postgres running
	Outdated Outcome = "outdated" // its state does not fit the data (PROTOCOL 27.5)
)

// Report is a node's last word.
type Report struct {
	Outcome Outcome `json:"outcome"`
	Why     string  `json:"why,omitempty"`
	Code    int     `json:"code,omitempty"` // the exit code of Postgres
}

// situation is what is known after the end of a node.
type situation struct {
	outcome    Outcome
	stopping   bool // the container has been told to stop
	serverRuns bool
	refounded  bool // this container has given up one state already
	mayBePlain bool // the volume proves that the plain server may start
}

type step int

const (
	stepExit    step = iota // once Postgres has exited
	stepRefound             // give the state up, and run a node on the data as it is
	stepRetry               // report the failure for a while, and run a node again
	stepPlain               // run the plain server until it exits
)

func decide(s situation) step {
	switch {
	case s.stopping || s.outcome == Stopped:
		return stepExit
	case s.serverRuns:
		return stepRetry
	case s.outcome == Outdated && !s.refounded:
		return stepRefound
	case s.mayBePlain:
		return stepPlain
	}
	return stepRetry
}
