// SPDX-License-Identifier: Apache-2.0

package transport

import "fmt"

// These are the events that the transport reports about its links, the connections to other nodes. A peer is described
// by its Hello, the first frame that it sends, and its "boot" is one start of its PID 1.
//
// A failover is much faster if the old primary is known to be dead, and not merely silent. So LinkDown says in detail
// how a link ended, and what happened when its address was dialled again at once. ProvesDeath draws the conclusion.

// Handler takes the events. It is called on the goroutine of the link in question (several at a time for several
// links) and must not block: hand the event on and return. For one link: LinkUp, then any, LinkDown last.
type Handler interface {
	LinkUp(LinkUp)
	LinkDown(LinkDown)
	HelloChanged(HelloChanged)
	Message(Message)
}

// LinkUp reports that a peer is connected and was accepted.
type LinkUp struct {
	Peer           Hello
	Dialled        bool // by us
	AddressesAgree bool // both ends see the same addresses, so no proxy or NAT, which could die alone, is in between
	RemoteAddress  string
}

// HelloChanged reports that a peer has sent a new Hello on an established link.
type HelloChanged struct {
	Peer    Hello
	Dialled bool
}

// Message is a raft or agent frame. The payload is the receiver's to keep.
type Message struct {
	From    Hello
	Kind    Kind
	Payload []byte
}

// Cause is why a link ended. Only CauseEOF and CauseReset can be evidence that the peer is dead: a living one closes
// TLS first, and silence proves nothing.
type Cause uint8

// The causes.
const (
	CauseError   Cause = iota // none of the others
	CauseEOF                  // the peer's kernel closed the connection, without a close of TLS
	CauseReset                // the peer's kernel reset it
	CauseLocal                // this node closed it
	CauseTimeout              // the peer was silent for too long
	CauseGoodbye              // the peer announced that it exits on purpose
	CauseClosed               // the peer closed TLS, so its code was running
)

func (c Cause) String() string {
	switch c {
	case CauseError:
		return "error"
	case CauseEOF:
		return "eof"
	case CauseReset:
		return "reset"
	case CauseLocal:
		return "local"
	case CauseTimeout:
		return "timeout"
	case CauseGoodbye:
		return "goodbye"
	case CauseClosed:
		return "closed"
	}
	return fmt.Sprintf("cause %d", uint8(c))
}

// Redial is the result of the immediate redial of a closed link's remote address.
type Redial uint8

// The outcomes.
const (
	RedialNotTried  Redial = iota
	RedialRefused          // nothing listens there any more
	RedialOtherBoot        // another process answers there
	RedialSameBoot         // the peer is alive
	RedialNoAnswer         // nothing was learned in time
)

func (r Redial) String() string {
	switch r {
	case RedialNotTried:
		return "not tried"
	case RedialRefused:
		return "refused"
	case RedialOtherBoot:
		return "other boot"
	case RedialSameBoot:
		return "same boot"
	case RedialNoAnswer:
		return "no answer"
	}
	return fmt.Sprintf("redial %d", uint8(r))
}

// LinkDown reports how a link ended. Peer is the last Hello received on it.
type LinkDown struct {
	Peer           Hello
	Dialled        bool
	Cause          Cause
	Redial         Redial
	AddressesAgree bool
}

// ProvesDeath reports whether the end of this link is evidence that the peer's PID 1 is gone, and with it every process
// of its container (PROTOCOL 6.2, 6.3). It applies to Peer.Boot only. Whether the peer's watchdog process held the
// socket too decides how long to wait afterwards (5.7.d), not whether it is evidence.
func (d LinkDown) ProvesDeath() bool {
	return d.Dialled && (d.Cause == CauseEOF || d.Cause == CauseReset) &&
		(d.Redial == RedialRefused || d.Redial == RedialOtherBoot) && d.AddressesAgree && d.Peer.PID1
}
