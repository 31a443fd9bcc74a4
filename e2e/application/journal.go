// SPDX-License-Identifier: Apache-2.0

package application

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// journal collects the attempts of all instances in the present round.
type journal struct {
	lastKey atomic.Int64

	mu       sync.Mutex
	began    time.Time
	attempts []attempt
}

func (j *journal) begin(instance string, work Work) attempt {
	return attempt{instance: instance, work: work, key: j.lastKey.Add(1), sent: time.Now()}
}

func (j *journal) end(a attempt, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	a.done, a.err = time.Now(), err // under the lock, so that the attempts are in the order of this time
	j.attempts = append(j.attempts, a)
}

// endRound begins the next one.
func (j *journal) endRound() round {
	j.mu.Lock()
	defer j.mu.Unlock()
	r := round{began: j.began, attempts: j.attempts}
	j.began, j.attempts = time.Now(), nil
	return r
}

// checkSuccess fails unless the last matching attempt has succeeded, and was sent after that moment.
func (j *journal) checkSuccess(since time.Time, matches func(attempt) bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, a := range slices.Backward(j.attempts) {
		switch {
		case !matches(a):
			continue
		case a.err == nil && !a.sent.After(since):
			return fmt.Errorf("no answer since %s", clock(a.done))
		}
		return a.err
	}
	return errors.New("no answer in this round")
}
