// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
)

// fault is one thing that can go wrong with a container.
type fault struct {
	kind string
	what string // tells it from the others of its kind and role
	on   target
	// apply returns an error unless it has seen the fault take effect. It registers how to end the fault even then.
	apply func(ctx context.Context, later *undoList) error
}

// name is the same in every run, whichever node has the role.
func (f fault) name() string { return f.on.role + "-" + f.kind + "-" + f.what }

// target is a running container.
type target struct {
	docker.Container
	service string
	role    string // gateway, or that of a node
	pid     int    // of its PID 1, on the host
}

// undoList ends a fault.
type undoList []func(context.Context) error

func (l *undoList) add(undo func(context.Context) error) { *l = append(*l, undo) }

// run runs all steps, the last one first, and returns the errors.
func (l undoList) run(ctx context.Context) (errs []error) {
	for _, undo := range slices.Backward(l) {
		errs = append(errs, undo(ctx))
	}
	return errs
}

// generators each return the faults of one kind that a container can have now.
var generators = []func(context.Context, target) ([]fault, error){
	portFaults, processFaults, containerFaults, outputFaults, directoryFaults, writeFaults, loginFaults,
}

// faults examines the gateway and one node of each role.
func (s *Site) faults(ctx context.Context) (all []fault, err error) {
	_, doc, err := ask(ctx, s.SparePorts()[0])
	if err != nil {
		return nil, err
	}
	services := map[string]string{"gateway": gatewayService}
	for _, m := range doc.Members {
		services[m.Role] = m.Name
	}
	for role, service := range services {
		on := target{Container: s.container(service), service: service, role: role}
		on.pid, err = on.Init()
		if err != nil {
			return nil, err
		}
		for _, generate := range generators {
			some, err := generate(ctx, on)
			if err != nil {
				return nil, fmt.Errorf("examine %s: %w", service, err)
			}
			all = append(all, some...)
		}
	}
	return all, nil
}

func (t target) isPrimary() bool { return t.role == status.RolePrimary }

// proc is a path below the directory of the container's PID 1 in /proc.
func (t target) proc(path string) string { return fmt.Sprintf("/proc/%d/%s", t.pid, path) }
