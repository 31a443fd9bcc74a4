// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/node"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/volume"
	"github.com/pgquorum/pgquorum/volume/departure"
)

// A departure is the way from a cluster back to a single server, with `pgquorum leave`. The running nodes end the
// cluster, and each writes a record to its volume. This file takes over from there, also after a restart:
//
//  1. On the last primary, whose record has a Home, the data is cleaned of the cluster's objects and moved there. The
//     other nodes are spare: they keep their copies as they are.
//  2. The containers stay idle, so that the single server can have the volume.
//  3. A container that is created afterwards frees the volume, and takes it into another cluster.

const departureRetry = 10 * time.Second

const hasLeft = "pgquorum leave has ended this cluster: remove its containers and any override file, or recreate them all to form a new one"

// departing is a member whose volume may have left its cluster (PROTOCOL 23.15).
type departing struct{ *member }

// load reads the volume's departure.
func (m departing) load() (err error) {
	// lastEnd is the decision that has ended the volume's last cluster. It is kept for members that have missed it.
	if m.departure, err = departure.Load(m.stateDir); err == nil {
		m.lastEnd, err = departure.LastEnd(m.stateDir)
	}
	return err
}

// holdsVolume reports whether a departure keeps the volume from being a member's in this container.
func (m departing) holdsVolume() bool {
	return m.departure != nil && !m.departure.Returns(departure.ThisContainer())
}

// prepare replaces member.prepare while holdsVolume. After the last step it touches nothing: the single server may run.
func (m departing) prepare(ctx context.Context) error {
	if m.departure.Step != departure.StepDone {
		if err := m.lockVolume(ctx); err != nil {
			return err
		}
	}
	if err := m.chooseSocketDir(); err != nil {
		return err
	}
	return m.user.dropPrivileges()
}

// freeVolume prepares a volume that has left for a new cluster.
func (m departing) freeVolume(ctx context.Context) error {
	if m.departure == nil {
		return nil
	}
	if err := m.lockVolume(ctx); err != nil {
		return err
	}
	return m.user.runAs(func() error {
		aside, err := m.departure.Return(m.stateDir)
		m.departure = nil
		if aside != "" {
			m.log.Warn("the data from before pgquorum leave is set aside: delete it if you do not need it", "path", aside)
		}
		return err
	})
}

// complete takes the remaining steps, and sets up the node that runs afterwards.
func (m departing) complete(ctx context.Context, stop <-chan struct{}) (stopped bool, err error) {
	if err := m.load(); err != nil {
		return false, err
	}
	if stopped := m.finish(ctx, stop); stopped {
		return true, nil
	}
	if m.holdsVolume() {
		// An exit would only have a restart policy start it again. The spare nodes keep their links open, for a last primary
		// that was killed before it heard of the end.
		m.lock.Close()
		// With Waits set, the node runs without Postgres, and shows that text in its status.
		m.old = node.ExistingData{Waits: hasLeft, Left: true, Member: m.departure.Home != nil}
		m.departure, m.cfg.BootstrapTimeout = nil, 0
		return false, m.prepareInactive()
	}
	if err := m.freeVolume(ctx); err != nil {
		return false, err
	}
	m.old = node.ExistingData{}
	if m.id, err = loadIdentity(m.stateDir, m.cfg.Role); err != nil || m.cfg.Witness() {
		return false, err
	}
	return false, volume.Layout{DataDir: m.dataDir, StateDir: m.stateDir}.RecordDataDir()
}

// finish tries the remaining steps until they succeed, or until the container is told to stop.
func (m departing) finish(ctx context.Context, stop <-chan struct{}) (stopped bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			err := m.departure.Finish(ctx, m.stateDir, departure.ThisContainer(), m.clean)
			if err == nil || ctx.Err() != nil {
				return
			}
			m.log.Error("leaving the cluster", "err", err)
			poll.Sleep(ctx, departureRetry)
		}
	}()
	select {
	case <-stop:
		cancel()
	case <-done:
	}
	<-done
	return ctx.Err() != nil
}

// clean removes the cluster's objects and settings from the last primary's data. It returns notes for the operator.
func (m departing) clean(ctx context.Context, dataDir string) ([]string, error) {
	opt := m.options().Postgres
	opt.DataDir, opt.Incarnation = dataDir, m.departure.End.Primary
	p, err := pgctl.New(opt)
	if err != nil {
		return nil, err
	}
	server := pgctl.StandaloneOf(p)
	notes, err := server.Release(ctx)
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	more, err := server.GiveBackSettings(m.departure.Home.Dir)
	return append(notes, more...), errors.Join(err, p.Close())
}
