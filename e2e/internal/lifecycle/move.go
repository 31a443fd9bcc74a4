// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// Move returns once the cluster is redundant. Until then, the old address refuses connections as that of a dead node does.
func (w *world) Move(ctx context.Context, node string) (err error) {
	box := w.ContainerOf(node)
	old, err := box.IP(ctx)
	for _, other := range harness.OtherHosts(node) {
		err = cmp.Or(err, pinName(ctx, w.ContainerOf(other), node, old))
	}
	if err != nil {
		return err
	}
	w.StopNode(node)
	for taken, n := "", 0; taken != old; n++ { // Docker gives out the lowest free address
		if n > 2*len(w.Nodes()) {
			return errors.New("no other container gets the address " + old)
		}
		res, errRun := docker.Command(ctx, "run", "-d", "--tmpfs", "/var/lib/postgresql", "--network", w.Project()+"_default", "--entrypoint", "sleep", w.image, "1h")
		if errRun != nil {
			return errRun
		}
		tenant := docker.Container{ID: strings.TrimSpace(res.Stdout)}
		defer func() { err = errors.Join(err, tenant.Remove(context.WithoutCancel(ctx))) }()
		if taken, err = tenant.IP(ctx); err != nil {
			return err
		}
	}
	if err := w.Start(ctx, node); err != nil {
		return err
	}
	return w.Redundant(ctx)
}

// pinName makes a name lead to one address, in a file that Docker writes again at the container's next start.
func pinName(ctx context.Context, c docker.Container, name, ip string) error {
	res, err := docker.Command(ctx, "inspect", "--format", "{{.HostsPath}}", c.ID)
	if err != nil {
		return err
	}
	file := strings.TrimSpace(res.Stdout)
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := os.WriteFile(file, append(text, ip+" "+name+"\n"...), 0o644); err != nil {
		return err
	}
	res, err = c.Exec(ctx, "getent", "ahostsv4", name)
	return cmp.Or(err, harness.ErrorIf(!strings.Contains(res.Stdout, ip+" "), name+" resolves to "+res.Stdout))
}
