// SPDX-License-Identifier: Apache-2.0

package gatewayproc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/loglevel"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// A node's gateway, the proxy for its clients, runs in a child process of PID 1. This file is the child's end. It
// inherits a control socket and, in the descriptors after that, three listening ports. The first line on the socket is
// its configuration, and later ones bring other keys or another log level. At EOF it stops accepting clients, and goes
// on serving those that it has.

// releaseMemoryDelay is when the child releases the memory that it needed only at startup.
const releaseMemoryDelay = 5 * time.Second

// Serve is the child process: it takes over the ports and calls run until ctx is cancelled.
func Serve(ctx context.Context, run func(context.Context, ChildConfig, map[gateway.PortKind]net.Listener) error) error {
	var o ChildConfig
	control, r, err := subprocess.OpenControl(&o)
	if err != nil {
		return err
	}
	defer control.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ports := map[gateway.PortKind]net.Listener{}
	for _, d := range []gateway.PortKind{gateway.ToPrimary, gateway.ToStandby, gateway.Passthrough} {
		f := os.NewFile(uintptr(subprocess.ControlFD+1+int(d)), "port")
		ln, err := net.FileListener(f) // a copy
		if err = errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("take over a port: %w", err)
		}
		ports[d] = drainingListener{ln, ctx}
	}
	var current atomic.Pointer[Identity] // the certificate for links to the nodes, derived from the latest keys
	current.Store(o.identity())
	o.Identity = current.Load
	go func() {
		for lines, c := json.NewDecoder(r), (ChildConfig{}); lines.Decode(&c) == nil; c = (ChildConfig{}) {
			_ = loglevel.Set(c.LogLevel) // PID 1 has checked it
			current.Store(cmp.Or(c.identity(), current.Load()))
		}
		for _, ln := range ports {
			_ = ln.Close()
		}
	}()
	defer time.AfterFunc(releaseMemoryDelay, subprocess.ReleaseMemory).Stop()
	return run(ctx, o, ports)
}

// drainingListener can be closed while sessions continue: Accept then blocks until they must end too.
type drainingListener struct {
	net.Listener
	ctx context.Context
}

func (p drainingListener) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if errors.Is(err, net.ErrClosed) {
		<-p.ctx.Done()
	}
	return c, err
}
