// SPDX-License-Identifier: Apache-2.0

package sockets

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/fdpass"
	"github.com/pgquorum/pgquorum/internal/mounts"
)

// Whoever has replaced a mounted pg_hba.conf restarts the server's container, which mounts the new file. In a server's place, that
// container is the gateway's, and the nodes would keep the old file. They inherit the same mounts, so a gateway that starts passes
// its own on to the nodes of its machine (PROTOCOL 16.40.a). No node restarts, and the primary stays where it is.
//
//  1. The node lists its mount points, as JSON.
//  2. The gateway answers each with one byte, and with a descriptor if it has a mount there.
//  3. The node puts the rules into force, and hangs up.

// MountSocket is the socket for that exchange, beside CommandSocket.
const MountSocket = "pgquorum-mounts.sock"

// MountReceiver is a node's end of the exchange.
type MountReceiver struct {
	Points  func() ([]string, error) // that may need a renewal
	Renewed *mounts.Renewed
	Apply   func(context.Context) error // reads the rules again
	Log     *slog.Logger
}

// Serve takes the mounts of each gateway that starts, until ctx ends.
func (r MountReceiver) Serve(ctx context.Context, ln net.Listener) {
	serve(ctx, ln, func(gateway *net.UnixConn) {
		defer func() { _ = gateway.Close() }()
		err := r.receive(gateway)
		if err == nil {
			err = r.Apply(ctx)
		}
		if err != nil {
			r.Log.Warn("a replaced pg_hba.conf may not be in force: restart the gateway again", "err", err)
		}
	})
}

func (r MountReceiver) receive(gateway *net.UnixConn) error {
	points, err := r.Points()
	if err != nil {
		return err
	}
	if err := json.NewEncoder(gateway).Encode(points); err != nil {
		return fmt.Errorf("ask for the gateway's mounts: %w", err)
	}
	for _, point := range points {
		control := make([]byte, unix.CmsgSpace(4))
		_, controlLen, _, _, err := gateway.ReadMsgUnix(make([]byte, 1), control)
		if err != nil {
			return fmt.Errorf("receive the gateway's mount at %s: %w", point, err)
		}
		if f := passedFile(control[:controlLen], point); f != nil {
			r.Renewed.Renew(point, f)
		}
	}
	return nil
}

// offerMounts passes this container's mounts to the nodes, and returns when they have applied them. A node that hangs gets them
// when it goes on, and holds up the clients only for a moment.
func (n Nodes) offerMounts(ctx context.Context, open func(point string) *os.File, log *slog.Logger) {
	var offers sync.WaitGroup
	for _, name := range n.names() {
		offers.Go(func() {
			node, err := dialUnix(ctx, n.path(name, MountSocket))
			if err != nil { // it does not run, and mounts the present files when it starts
				return
			}
			defer node.Close()
			defer context.AfterFunc(ctx, func() { _ = node.Close() })()
			if err := sendMounts(node.(*net.UnixConn), open); err != nil && ctx.Err() == nil {
				log.Info("a node has not taken this container's mounts", "peer", string(name), "err", err)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		offers.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(exchangeTimeout):
	}
}

func sendMounts(node *net.UnixConn, open func(point string) *os.File) error {
	var points []string
	if err := json.NewDecoder(node).Decode(&points); err != nil {
		return err
	}
	for _, point := range points {
		if err := sendFile(node, open(point)); err != nil {
			return err
		}
	}
	_, err := io.Copy(io.Discard, node)
	return err
}

// sendFile sends one byte, with f unless that is nil. It closes f.
func sendFile(to *net.UnixConn, f *os.File) error {
	var rights []byte
	if f != nil {
		defer f.Close()
		rights = unix.UnixRights(int(f.Fd()))
	}
	_, _, err := to.WriteMsgUnix([]byte{0}, rights, nil)
	return err
}

// passedFile returns the descriptor that has come with a message, or nil.
func passedFile(control []byte, name string) *os.File {
	fds := fdpass.Received(control)
	if len(fds) == 0 {
		return nil
	}
	return os.NewFile(uintptr(fds[0]), name)
}
