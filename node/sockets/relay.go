// SPDX-License-Identifier: Apache-2.0

package sockets

// A client of the Unix socket or of localhost in a gateway's container has to reach Postgres as a local one. The
// gateway can only reach the sockets of nodes on its own machine, and only members, not gateways, are trusted to bring
// such a client from elsewhere.
//
// If the primary is on another machine, a client passes three processes on its way there (PROTOCOL 16.42):
//
//	gateway --RelaySocket--> Forwarder, in this machine's node --RelayProtocol--> Receiver, in the primary --> Postgres
//
// On both hops a relayRequest is followed by a relayAnswer, and then by the client's own bytes.

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// RelayProtocol is the application protocol (ALPN) of a relayed client on the raft port. Only members' certificates may get it.
const RelayProtocol = "pgquorum-relay/1"

const (
	maxRelayed = 256 // sessions that a node forwards, and as many that it receives

	// A relayed session ends once its two nodes have had no link for a time. The kernel would take a quarter of an hour to give
	// up on a machine that has lost power. The client is disconnected first, because the backend's end frees its locks.
	forwarderPatience = 2 * time.Second
	receiverPatience  = 5 * time.Second
	formerPatience    = 10 * time.Second // that of both ends in 0.4.0
	linkInterval      = 500 * time.Millisecond
)

// relayRequest describes a client of the gateway's container.
type relayRequest struct {
	Primary  cluster.NodeName `json:"primary"`
	Loopback netip.Addr       `json:"loopback,omitzero"` // from which it has connected; zero: it uses the Unix socket

	// OwnUser is true if it uses the socket as root or as the gateway's user, who can both act as the node's user anyway.
	OwnUser bool `json:"own_user,omitempty"`

	// EndsFirst is true if the Forwarder has only forwarderPatience.
	EndsFirst bool `json:"ends_first,omitempty"`
}

type relayAnswer struct {
	Refusal string `json:"refusal,omitempty"` // empty: the session begins
	Lasting bool   `json:"lasting,omitempty"` // see lastingError
}

// lastingError is a refusal that waiting does not cure, unlike that of a primary which is not ready yet.
type lastingError struct{ error }

func isLasting(err error) bool { return errors.As(err, new(lastingError)) }

// writeFrame sends a message as JSON, after its length. So the reader takes no byte of what follows.
func writeFrame[M relayRequest | relayAnswer](w io.Writer, message M) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func readFrame[M relayRequest | relayAnswer](r io.Reader) (message M, err error) {
	var length uint16
	err = binary.Read(r, binary.BigEndian, &length)
	if err != nil {
		return message, err
	}
	text := make([]byte, length)
	_, err = io.ReadFull(r, text)
	if err != nil {
		return message, err
	}
	err = json.Unmarshal(text, &message)
	return message, err
}

// requestRelay asks the next hop to take a client. It closes the connection unless the session begins.
func requestRelay(next net.Conn, request relayRequest) (err error) {
	defer func() {
		if err != nil {
			_ = next.Close()
		}
	}()
	_ = next.SetDeadline(time.Now().Add(exchangeTimeout))
	err = writeFrame(next, request)
	if err != nil {
		return err
	}
	answer, err := readFrame[relayAnswer](next)
	switch {
	case err != nil:
		return fmt.Errorf("ask for a relay: %w", err)
	case answer.Lasting:
		return lastingError{errors.New(answer.Refusal)}
	case answer.Refusal != "":
		return errors.New(answer.Refusal)
	}
	return next.SetDeadline(time.Time{})
}

func receiveRequest(previous net.Conn) (relayRequest, error) {
	_ = previous.SetDeadline(time.Now().Add(exchangeTimeout))
	request, err := readFrame[relayRequest](previous)
	return request, errors.Join(err, previous.SetDeadline(time.Time{}))
}

// answerRelay accepts a request if refusal is nil. It does not wait, because nothing was written before.
func answerRelay(previous net.Conn, refusal error) {
	var answer relayAnswer
	if refusal != nil {
		answer = relayAnswer{Refusal: refusal.Error(), Lasting: isLasting(refusal)}
	}
	_ = writeFrame(previous, answer) // fails only if the client has gone
}

// sessionCount keeps the sessions of a Forwarder or a Receiver within maxRelayed.
type sessionCount struct{ open atomic.Int32 }

// add counts a session until remove is called, even if it returns the error that this is one too many.
func (s *sessionCount) add(node cluster.NodeName) error {
	if s.open.Add(1) > maxRelayed {
		return lastingError{fmt.Errorf("%s already relays %d sessions: connect to the service's name instead", node, maxRelayed)}
	}
	return nil
}

func (s *sessionCount) remove() { s.open.Add(-1) }

// whileLinked returns a context that ends once isLinked has been false for a time. That is counted in ticks, so a
// node that was stalled has all of it to link again.
func whileLinked(ctx context.Context, patience time.Duration, isLinked func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		tick := time.Tick(linkInterval)
		for unlinked := time.Duration(0); unlinked < patience; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
			}
			unlinked += linkInterval
			if isLinked() {
				unlinked = 0
			}
		}
	}()
	return ctx, cancel
}

// relay copies in both directions until the server has closed its side, or ctx ends.
func relay(ctx context.Context, client, server net.Conn) {
	defer server.Close()
	defer context.AfterFunc(ctx, func() {
		_ = client.SetDeadline(time.Now())
		_ = server.SetDeadline(time.Now())
	})()
	go func() {
		copyAndYield(server, client)
		err := server.(interface{ CloseWrite() error }).CloseWrite()
		if errors.Is(err, os.ErrDeadlineExceeded) { // TLS has given up, so the server would never learn that the client has gone
			_ = server.Close()
		}
	}()
	copyAndYield(client, server)
}

// copyAndYield lets other goroutines run after each buffer. In a node, one of them renews the lease, and would
// otherwise wait for a time slice of every busy stream.
func copyAndYield(to io.Writer, from io.Reader) {
	buffer := make([]byte, 32<<10)
	for {
		n, readErr := from.Read(buffer)
		if n > 0 {
			_, err := to.Write(buffer[:n])
			if err != nil {
				return
			}
		}
		if readErr != nil {
			return
		}
		runtime.Gosched()
	}
}
