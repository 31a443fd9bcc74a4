// SPDX-License-Identifier: Apache-2.0

package transport

import "fmt"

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
	AddressesAgree bool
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

// Cause is why a link ended; see the package comment for which mean what.
type Cause uint8

// The causes.
const (
	CauseError Cause = iota
	CauseEOF
	CauseReset
	CauseLocal
	CauseTimeout
	CauseGoodbye
	CauseClosed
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
	RedialNotTried Redial = iota
	RedialRefused
	RedialOtherBoot
	RedialSameBoot
	RedialNoAnswer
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
// of its container (PROTOCOL 6.2, 6.3). It applies to Peer.Boot only. Whether the socket was held twice decides how
// long to wait afterwards (5.7.d), not whether it is evidence.
func (d LinkDown) ProvesDeath() bool {
	return d.Dialled && (d.Cause == CauseEOF || d.Cause == CauseReset) &&
		(d.Redial == RedialRefused || d.Redial == RedialOtherBoot) && d.AddressesAgree && d.Peer.PID1
}
