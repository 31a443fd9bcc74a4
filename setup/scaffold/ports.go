// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

const (
	listenTime  = 5 * time.Minute // ends a listener that an interrupted script has left
	dialTimeout = 5 * time.Second
)

// Ports is `pgquorum ports`, with which the deploy script tests the firewalls before any node runs. Scripts outlive the
// image that wrote them, so its arguments and the word "listening" must stay.
func Ports(ctx context.Context, args []string, stdout io.Writer) error {
	switch {
	case len(args) > 1 && args[0] == "listen":
		return listen(ctx, args[1:], stdout)
	case len(args) > 1 && args[0] == "dial":
		return dial(ctx, args[1:])
	}
	return errors.New("usage: pgquorum ports listen PORT... | dial HOST:PORT... (the deploy script runs it)")
}

// listen never accepts: the kernel completes the handshakes.
func listen(ctx context.Context, ports []string, stdout io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, listenTime)
	defer cancel()
	for _, port := range ports {
		ln, err := new(net.ListenConfig).Listen(ctx, "tcp", ":"+port)
		if err != nil {
			return fmt.Errorf("%w: stop the program that has port %s, which ss -ltnp names", err, port)
		}
		defer ln.Close()
	}
	fmt.Fprintln(stdout, "listening")
	<-ctx.Done()
	return nil
}

func dial(ctx context.Context, addresses []string) error {
	dialer, errs := net.Dialer{Timeout: dialTimeout}, make([]error, len(addresses))
	var all sync.WaitGroup
	for i, address := range addresses {
		all.Go(func() {
			var conn net.Conn
			conn, errs[i] = dialer.DialContext(ctx, "tcp", address)
			if errs[i] == nil {
				conn.Close()
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}
