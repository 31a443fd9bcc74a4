// SPDX-License-Identifier: Apache-2.0

// Package transport keeps a mutually authenticated TCP link to every other node's PID 1, carries frames over it, and
// turns the end of a link into evidence (PROTOCOL 2, 6).
//
// Each node has one port. There is one connection per dialling direction: each node sends over the link that it
// dialled. A link that was accepted is used for sending only while there is no dialled one.
//
// The lifecycle of a link: TCP, the Holder is asked to hold the socket too, TLS 1.3 with certificates of both sides
// (the dialler insists on the name it dialled), one Hello frame each way, Options.Accept judges the peer's Hello,
// LinkUp; then frames; then LinkDown. Hello frames may come again at any time: "this link is held twice" is sent only
// once the Holder has confirmed it, and is withdrawn when it is no longer so.
//
// The Cause of a link's end is taken from the kernel's error on the raw socket, below TLS:
//
//   - EOF or Reset: the kernel of the other side closed it, not its code: our own code always sends a TLS
//     close first. Only this, on a link that we dialled, is followed by an immediate redial of the same address and
//     port without a look-up; a refusal there (Redial Refused) or another boot (OtherBoot) is evidence of death.
//   - Closed, Goodbye: the other side's code closed it on purpose. Timeout: silence. Local: we closed it. Error:
//     anything else. None of these is ever evidence.
//
// A silent link is closed after three seconds, which is a time-out and nothing more. Nothing blocks on a slow peer:
// queues are bounded, and a frame that does not fit is dropped and counted.
//
// An idle node's CPU time goes into wake-ups, so a frame that is not urgent goes out with the next one (SendLater,
// Flush), one timer serves the pings of all links, and reads and writes bypass Go's scheduler.
//
// Start with transport.go and events.go. link.go is one connection, with handshake.go, hello.go, frame.go, writer.go
// and rawconn.go (the socket below TLS). dial.go keeps links up and redials. diagnose.go explains a missing link.
// divert.go passes on the connections to this port that another process serves.
package transport
