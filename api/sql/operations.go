// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// A command that is called in SQL may end the very session that called it, as a switchover does. So it runs in the
// background, as an operation with an id, and the call returns after a short wait. The caller can reconnect, perhaps to
// another node, and ask for the result with operation(id). The results are only in the memory of the node that received
// the command.

const (
	// initialWait is how long a call waits for a command's result: enough for a refusal or an instant command, but less
	// than a switchover takes to terminate the calling session.
	initialWait = 30 * time.Millisecond
	// resultWait is the same for commands that leave the session alone, so that a refusal is an error.
	resultWait    = time.Minute
	maxOperations = 100
	peerTimeout   = 2 * time.Second // for another node's response
)

// Operation is a command and its result.
type Operation struct {
	ID         string `json:"operation"`
	What       string `json:"what"`
	Target     string `json:"target"`
	State      string `json:"state"`
	Message    string `json:"message"`
	Begun      string `json:"begun"`
	DurationMS *int64 `json:"duration_ms"`
}

// The states of an operation.
const (
	running = "running"
	done    = "done"
	failed  = "failed"
)

// operationLog holds the latest commands that this node received in SQL.
type operationLog struct {
	mu   sync.Mutex
	list []*Operation // oldest first
}

// waitFor returns how long a call waits for the result of a request.
func waitFor(r cluster.Request) time.Duration {
	// Awaited marks a command that leaves the session alone. So does one that is only scheduled (At), or cancelled.
	if command.Named(r.Op).Awaited || r.At != 0 || r.Cancel {
		return resultWait
	}
	return initialWait
}

// startOperation starts a command, and returns when it has finished or after waitFor. who is the caller's role, for the
// log.
func (s *Server) startOperation(who string, r cluster.Request) ([]Operation, error) {
	o := &Operation{
		ID: string(s.opt.Node.View().Name) + "-" + strings.ToLower(rand.Text()[:12]), What: string(r.Op), Target: string(r.Target), State: running,
		Begun: time.Now().UTC().Format(timeLayout),
	}
	s.operations.mu.Lock()
	s.operations.list = append(s.operations.list, o)
	s.operations.list = s.operations.list[max(0, len(s.operations.list)-maxOperations):]
	s.operations.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		opt := s.opt
		opt.Log = opt.Log.With("role", who)
		out := api.Execute(s.ctx, opt, r) // it may outlive the calling session
		s.operations.mu.Lock()
		defer s.operations.mu.Unlock()
		o.Message, o.DurationMS, o.State = out.Message, &out.DurationMS, done
		if !out.OK {
			o.State = failed
		}
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(waitFor(r)):
	}
	now, err := s.Operation(o.ID)
	if err == nil && now.State == failed {
		return nil, errors.New(now.Message)
	}
	return []Operation{now}, err
}

// Operation returns the state of a command that this node received.
func (s *Server) Operation(id string) (Operation, error) {
	s.operations.mu.Lock()
	defer s.operations.mu.Unlock()
	for _, o := range s.operations.list {
		if o.ID == id {
			return *o, nil
		}
	}
	return Operation{}, fmt.Errorf("%s no longer knows this operation: it has restarted, or has run %d others since. For a change of primary, see history()", s.opt.Node.View().Name, maxOperations)
}

// findOperation returns the state of a command on any node. The id starts with the name of the node that received it.
func (s *Server) findOperation(id string) ([]Operation, error) {
	node, _, found := strings.CutLast(id, "-")
	if !found || node == "" {
		return nil, fmt.Errorf("%q is not an operation id", id)
	}
	if node == string(s.opt.Node.View().Name) {
		o, err := s.Operation(id)
		return []Operation{o}, err
	}
	ctx, cancel := context.WithTimeout(s.ctx, peerTimeout)
	defer cancel()
	o, err := s.askPeer(ctx, node, id)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("it does not answer")
	}
	if err != nil {
		return nil, fmt.Errorf("query %s, which ran this operation: %w. For a change of primary, see history()", node, err)
	}
	return []Operation{o}, nil
}
