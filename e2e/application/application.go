// SPDX-License-Identifier: Apache-2.0

package application

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Application is all instances that use one database. Only one goroutine may call its methods, and those of its instances.
type Application struct {
	journal   journal
	instances []*Instance   // including those that have stopped
	stored    map[Work]keys // the rows at the last verdict
}

// Install creates the tables, and begins the first round.
func Install(ctx context.Context, config *pgx.ConnConfig) (*Application, error) {
	session, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("install the application: %w", err)
	}
	defer session.Close(ctx)
	if _, err := session.Exec(ctx, schema); err != nil {
		return nil, fmt.Errorf("create the application's tables: %w", err)
	}
	return &Application{journal: journal{began: time.Now()}}, nil
}

// Start starts an instance, which works until it is stopped or ctx ends. Its name is the machine's, with a number.
func (app *Application) Start(ctx context.Context, machine string, config *pgx.ConnConfig) (*Instance, error) {
	i, err := startInstance(ctx, fmt.Sprintf("%s#%d", machine, len(app.instances)+1), config, &app.journal)
	if err != nil {
		return nil, err
	}
	app.instances = append(app.instances, i)
	return i, nil
}

// Stop stops all instances.
func (app *Application) Stop() {
	for _, i := range app.instances {
		if !i.stopped {
			i.Stop()
		}
	}
}

// running returns the instances that should get their work done.
func (app *Application) running() []*Instance {
	return slices.DeleteFunc(slices.Clone(app.instances), func(i *Instance) bool { return i.stopped || i.cutOff })
}

// MakeLeader has the others abstain until this instance has worked as the leader.
func (app *Application) MakeLeader(ctx context.Context, leader *Instance) error {
	for _, i := range app.running() {
		i.abstains.Store(i != leader)
		defer i.abstains.Store(false)
	}
	now := time.Now()
	return docker.Wait(ctx, leader.name+" to lead", func(context.Context) error {
		return app.journal.checkSuccess(now, func(a attempt) bool { return a.instance == leader.name && a.work == Lead })
	})
}

// AwaitWork waits until each instance has done all its steady work once more and has competed for the lock, and a leader has worked.
func (app *Application) AwaitWork(ctx context.Context) error {
	now := time.Now()
	return docker.Wait(ctx, "the application's work", func(context.Context) error { return app.checkWorkSince(now) })
}

func (app *Application) checkWorkSince(moment time.Time) error {
	for _, i := range app.running() {
		for _, work := range steadyWork {
			err := app.journal.checkSuccess(moment, func(a attempt) bool { return a.instance == i.name && a.work == work })
			if err != nil {
				return fmt.Errorf("%s of %s: %w", work, i.name, err)
			}
		}
		err := app.journal.checkSuccess(moment, func(a attempt) bool { return a.instance == i.name && (a.work == Campaign || a.work == Lead) })
		if err != nil {
			return fmt.Errorf("%s of %s: %w", Campaign, i.name, err)
		}
	}
	if err := app.journal.checkSuccess(moment, func(a attempt) bool { return a.work == Lead }); err != nil {
		return fmt.Errorf("there is no leader: %w", err)
	}
	return nil
}

// Verdict waits until the application works, ends the round, and judges it. An error means that it does not work.
func (app *Application) Verdict(ctx context.Context) (Verdict, error) {
	running := app.running()
	if len(running) == 0 {
		return Verdict{}, errors.New("judge the application: no instance runs")
	}
	for _, i := range running {
		i.pingIdleSessions(ctx)
	}
	// A listener's attempts end only in errors, so a notification is the sign that the last of those is in this round.
	if err := errors.Join(app.AwaitWork(ctx), app.awaitNotifications(ctx)); err != nil {
		return Verdict{}, err
	}
	r := app.journal.endRound()
	if err := app.awaitNotifications(ctx); err != nil {
		return Verdict{}, err
	}
	r.survivors = map[string]survivor{}
	for _, i := range running {
		if !i.excused {
			r.survivors[i.name] = i.asSurvivor()
		}
		i.excused = false
	}
	stored, err := readTables(ctx, running[0].config)
	if err != nil {
		return Verdict{}, fmt.Errorf("read the application's tables: %w", err)
	}
	r.before, r.after, app.stored = app.stored, stored, stored
	return r.judge(), nil
}

// awaitNotifications waits until each instance has heard of a new order. Notifications arrive in the order of their commits, so
// an earlier one that has not come by then never will.
func (app *Application) awaitNotifications(ctx context.Context) error {
	key := app.journal.lastKey.Load()
	return docker.Wait(ctx, "a notification", func(context.Context) (err error) {
		for _, i := range app.running() {
			err = errors.Join(err, i.checkHeardAfter(key))
		}
		return err
	})
}
