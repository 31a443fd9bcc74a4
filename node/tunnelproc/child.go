// SPDX-License-Identifier: Apache-2.0

package tunnelproc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"reflect"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
	"github.com/pgquorum/pgquorum/internal/fdpass"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

const (
	maxOrderBytes      = 16 << 10
	releaseMemoryDelay = 5 * time.Second // then the child releases the memory that it needed only at startup
)

// errNoSocket means that the kernel has dropped an order's socket, as it does if this process has too many open files.
var errNoSocket = errors.New("an order has no socket")

// Serve is the child process. It returns only if it cannot go on: a signal ends it, and its tunnels with it.
func Serve(ctx context.Context) error {
	if err := subprocess.Protect(); err != nil {
		return err
	}
	c, err := takeSocket(subprocess.ControlFD)
	queue, isQueue := c.(*net.UnixConn)
	if !isQueue {
		return errors.Join(errors.New("read the queue of tunnels (only PID 1 may start this command)"), err)
	}
	defer time.AfterFunc(releaseMemoryDelay, subprocess.ReleaseMemory).Stop()
	return serveQueue(ctx, queue)
}

func serveQueue(ctx context.Context, queue *net.UnixConn) error {
	server, buffer := gateway.NewTunnelServer(ctx), make([]byte, maxOrderBytes)
	var identities identityCache
	for {
		c, order, err := receive(queue, buffer)
		if errors.Is(err, errNoSocket) { // the gateway tries again, and the open tunnels must not suffer
			continue
		}
		if err != nil {
			return fmt.Errorf("read the queue of tunnels: %w", err)
		}
		id, err := identities.of(order.Keys)
		if err != nil {
			return errors.Join(err, c.Close())
		}
		go server.Serve(ctx, c, id.ServerTLS(), order.Tunnel)
	}
}

func receive(queue *net.UnixConn, buffer []byte) (c *net.TCPConn, o Order, err error) {
	const fdSize = 4
	rights := make([]byte, unix.CmsgSpace(fdSize))
	n, rightsSize, _, _, err := queue.ReadMsgUnix(buffer, rights)
	if err != nil {
		return nil, o, err
	}
	if err := json.Unmarshal(buffer[:n], &o); err != nil {
		return nil, o, err
	}
	fds := fdpass.Received(rights[:rightsSize])
	if len(fds) != 1 {
		return nil, o, errNoSocket
	}
	socket, err := takeSocket(fds[0])
	if err != nil {
		return nil, o, errNoSocket
	}
	if socket.RemoteAddr() == nil { // the gateway has reset it while it was in the queue
		return nil, o, errors.Join(errNoSocket, socket.Close())
	}
	return socket.(*net.TCPConn), o, nil
}

// identityCache spares each tunnel the signing of certificates.
type identityCache struct {
	keys Keys
	id   *certs.Identity // of keys; nil: none yet
}

func (c *identityCache) of(keys Keys) (id *certs.Identity, err error) {
	if c.id == nil || !reflect.DeepEqual(c.keys, keys) {
		c.keys = keys
		c.id, err = keys.Current.Gateway(keys.Node, keys.Others...)
	}
	return c.id, err
}
