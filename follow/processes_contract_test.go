// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// program is a step at which a test can hold a node.
type program string

const (
	baseBackup program = "pg_basebackup"
	pgRewind   program = "pg_rewind"
	postmaster program = "postmaster"
	singleUser program = "single-user server"
)

func programOf(s proc.Spec) program {
	switch name := filepath.Base(s.Path); {
	case name == "postgres" && slices.Contains(s.Args, "--single"):
		return singleUser
	case name == "postgres" && slices.Contains(s.Args, "-D"):
		return postmaster
	default:
		return program(name)
	}
}

// processes are the pgctl.Children of one run of a node. The real KillAll would end all servers of the test.
type processes struct {
	all  *proc.Children
	held chan proc.Spec // gets the program at which the node is held
	dead chan struct{}  // closed when the node is killed

	mu      sync.Mutex
	holdAt  program
	started []*proc.Child
}

func (p *processes) Start(s proc.Spec) (*proc.Child, error) {
	p.mu.Lock()
	hold := programOf(s) == p.holdAt
	if hold {
		p.holdAt = ""
	}
	p.mu.Unlock()
	if hold {
		p.held <- s
		<-p.dead
	}
	return p.startUnlessDead(s)
}

func (p *processes) startUnlessDead(s proc.Spec) (*proc.Child, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if isClosed(p.dead) {
		return nil, proc.ErrKilled
	}
	c, err := p.all.Start(s)
	if err == nil {
		p.started = append(p.started, c)
	}
	return c, err
}

func (p *processes) running() []*proc.Child {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.started), func(c *proc.Child) bool { return isClosed(c.Ended()) })
}

// KillAll kills each parent last, because its orphans could not be told from another node's.
func (p *processes) KillAll() (err error) {
	for _, c := range p.running() {
		err = errors.Join(err, c.Signal(syscall.SIGSTOP), proc.KillDescendants(c.Pid()), c.Kill())
	}
	return err
}

func (p *processes) Gone(ctx context.Context) error {
	return poll.Until(ctx, time.Millisecond, func() (bool, error) { return len(p.running()) == 0, nil })
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
