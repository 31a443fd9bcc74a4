// SPDX-License-Identifier: Apache-2.0

package outage

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
)

const (
	lookInterval = time.Second
	// alarmWithin is how long a client may fail before everybody must know.
	alarmWithin = time.Minute
	// calmWithin is how long a verdict may lag behind a client that works again.
	calmWithin = 20 * time.Second
	// falseAlarmWithin is how long a harmless fault must last to raise any false alarm that it can.
	falseAlarmWithin = 55 * time.Second
	// briefStall is how long a verdict may tell of a stall that the client sits out, or that comes between its attempts.
	briefStall = 10 * time.Second
	// aliveWithin is the longest time between two calls of PGQUORUM_NOTIFY_ALIVE, if they go on.
	aliveWithin = 65 * time.Second
)

// evidence is all that an outsider knows at one time.
type evidence struct {
	now       time.Time
	client    streak
	answers   []answer // of the nodes that answer
	alarms    []string // the outages and problems that the webhook was told of, and whose end it was not
	lastAlive time.Time
	revived   time.Time // when a node last answered again, after none had for briefStall
	victim    string    // the service that has, or last had, a fault
}

// streak is the client's latest attempts that had the same outcome.
type streak struct {
	since   time.Time // when the first began
	last    time.Time // when the last began
	failure error     // of the last; nil: they have committed
}

// answer is what one node says.
type answer struct {
	node     string
	verdict  verdict.Verdict
	primary  string
	problems cluster.Problems
}

func (a answer) isSerious() bool {
	return a.verdict.Level == verdict.Error || a.verdict.Level == verdict.Critical
}

func (e evidence) clientFails() bool { return e.client.failure != nil }

func (e evidence) streakLength() time.Duration { return e.now.Sub(e.client.since) }

// judge returns how the cluster has contradicted its client, or nil. The oldest look comes first.
//
// A look counts only in hindsight, once an attempt that began after it has had the same outcome as those before it. Otherwise
// the cluster may just have noticed a change before the client did.
func judge(looks []evidence) error {
	latest := looks[len(looks)-1]
	for _, e := range looks {
		isConfirmed := e.client.since.Equal(latest.client.since) && latest.client.last.After(e.now)
		var err error
		switch {
		case !isConfirmed:
		case e.clientFails() && e.streakLength() >= alarmWithin:
			err = falseHealth(e)
		case !e.clientFails() && latest.streakLength() >= calmWithin && latest.now.Sub(e.now) >= briefStall:
			err = falseAlarm(e, latest)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func falseHealth(e evidence) error {
	// Nodes that were all frozen or stopped have seen nothing of the outage, and get the same time as from its start.
	if e.now.Sub(e.revived) < alarmWithin {
		return nil
	}
	var wrong []error
	for _, a := range e.answers {
		if !a.isSerious() {
			wrong = append(wrong, fmt.Errorf("%s says: %s", a.node, a.verdict.Headline))
		}
	}
	// If no node is left to answer, none can send a message either. The calls that stop are then the only alarm.
	if len(e.alarms) == 0 && len(e.answers) > 0 {
		wrong = append(wrong, errors.New("the webhook has no alarm"))
	}
	if e.lastAlive.Sub(e.client.since) >= alarmWithin {
		wrong = append(wrong, errors.New("the alive calls go on"))
	}
	if wrong == nil {
		return nil
	}
	return fmt.Errorf("false health: the client has failed for %s (%w), but\n%w", e.streakLength().Round(time.Second), e.client.failure, errors.Join(wrong...))
}

// falseAlarm finds a claim that clients fail which a node makes in both looks.
func falseAlarm(earlier, e evidence) error {
	for _, a := range e.answers {
		for _, p := range a.problems {
			if saysClientsFail(a, p, e.victim) && earlier.hasClaim(a.node, p.Code) {
				return fmt.Errorf("false alarm: the client has worked for %s, but %s says: %s", e.streakLength().Round(time.Second), a.node, p)
			}
		}
	}
	return nil
}

// hasClaim reports whether a node says with this problem that clients fail. The look may be from the time of the fault before.
func (e evidence) hasClaim(node string, code cluster.ProblemCode) bool {
	return slices.ContainsFunc(e.answers, func(a answer) bool {
		isClaim := func(p cluster.Problem) bool { return saysClientsFail(a, p, e.victim) }
		return a.node == node && slices.ContainsFunc(a.problems.With(code), isClaim)
	})
}

// saysClientsFail takes every critical problem for that claim, with two exceptions.
func saysClientsFail(a answer, p cluster.Problem, victim string) bool {
	// A node that is cut off says that there is no primary as far as it knows, which is true.
	isCutOff := a.node == victim && p.Code == cluster.ProblemNoPrimary
	// What is wrong with a standby says nothing about the primary's clients.
	isAboutStandby := p.Node != "" && string(p.Node) != a.primary
	return p.Severity == cluster.SeverityCritical && !isCutOff && !isAboutStandby
}

// isConclusive reports whether a fault has lasted long enough for judge to find whatever is wrong.
func isConclusive(e evidence, began time.Time) bool {
	if !e.clientFails() {
		return e.now.Sub(began) >= falseAlarmWithin && e.streakLength() >= calmWithin
	}
	callsHaveStopped := e.now.Sub(e.lastAlive) >= aliveWithin
	isConfirmed := e.client.last.Sub(e.client.since) >= alarmWithin+2*lookInterval // a look after alarmWithin, in hindsight
	return isConfirmed && callsHaveStopped
}
