// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package gateway

import (
	"context"
	"log/slog"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// Deprecated: Use [LoginInfo].
type Answer = LoginInfo

// Deprecated: Use [LoginFinished].
type Answered = LoginFinished

// Deprecated: Use [Probe].
type Ask = Probe

// Deprecated: Use [NodeTimedOut].
type Away = NodeTimedOut

// Deprecated: Use [PortKind].
type Door = PortKind

// Deprecated: Use [Disconnect].
type End = Disconnect

// Deprecated: Use [NodeRemoved].
type Forgotten = NodeRemoved

// Deprecated: Use [Gateway.ClusterMismatch].
func (g *Gateway) Mixed() string { return g.ClusterMismatch() }

// Deprecated: Use [Gateway.BlockedReason].
func (g *Gateway) Shut() string { return g.BlockedReason() }

// Deprecated: Use [Gateway.LinkErrors].
func (g *Gateway) Unlinked() string { return g.LinkErrors() }

// Deprecated: Use [ClientLeft].
type Gone = ClientLeft

// Deprecated: Use [AbortDial].
type Hang = AbortDial

// Deprecated: Use [UpdateReceived].
type Heard = UpdateReceived

// Deprecated: Use [NodeServer].
type Host = NodeServer

// Deprecated: Use [NodeKnown].
type Known = NodeKnown

// Deprecated: Use [NewNodeServer].
func NewHost(service func(context.Context) (view.Service, error), log *slog.Logger) *NodeServer {
	return NewNodeServer(service, log)
}

// Deprecated: Use [NodeUpdate].
type News = NodeUpdate

// Deprecated: Use [LinkRequest].
type Question = LinkRequest

// Deprecated: Use [LoginLookup].
type Request = LoginLookup

// Deprecated: Use [Forward].
type Speak = Forward

// Deprecated: Use [ClientArrived].
type Spoke = ClientArrived

// Deprecated: Use [DialFailed].
type Unreached = DialFailed
