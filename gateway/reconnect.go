// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"net"

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

// reconnect logs in at the current primary, restores the session state there, and resends the messages that are safe to
// retry.
func (cs *clientSession) reconnect(ctx context.Context, again []byte) {
	defer cs.recoverPanic()
	cs.mu.Lock()
	cs.retrying = len(again) > 0
	cs.mu.Unlock()
	b, err := cs.loginAtPrimary(ctx, min(reauthTimeout, cs.g.opt.Wait), func(c net.Conn) (*pgsession.Server, error) { return cs.client.Reauthenticate(ctx, c) })
	if err == nil {
		err = cs.restoreState(b)
	}
	code := "57P01"
	cs.mu.Lock()
	if cs.retrying = false; cs.cancelPending && len(again) > 0 {
		code, err = codeQueryCanceled, errors.New("the client has cancelled meanwhile")
	}
	cs.mu.Unlock()
	if err != nil {
		cs.g.opt.Log.Debug("could not resume a session on the new primary", "reason", err.Error())
		cs.client.Fail(code, "the primary is down or unreachable, and this session cannot be resumed: "+err.Error())
		if b != nil {
			cs.g.unregister(b.proxyConn)
			b.closeServer()
		}
		cs.stop()
		return
	}
	if len(again) > 0 {
		_, _ = b.Write(again)
	}
	cs.attachBackend(ctx, b)
}

var errCommitsMayBeLost = errors.New("this change of primary may have lost acknowledged commits")

// restoreState replays the session state on a new backend, and compares the reported parameters. cs.busy keeps the
// state from changing meanwhile.
func (cs *clientSession) restoreState(b *backend) error {
	if b.to.cluster != cs.lastTarget.cluster || cs.lastTarget.epoch < b.to.keptFrom {
		return errCommitsMayBeLost
	}
	defer closeAfter(b.proxyConn, reauthTimeout)()
	if err := cs.state.Replay(b.Server); err != nil {
		return err
	}
	toClient, differs := cs.state.CompareParameters(b.Reported)
	if differs != "" {
		return errors.New("the new server has a different " + differs)
	}
	_, err := cs.client.Write(toClient)
	return err
}
