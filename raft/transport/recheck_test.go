// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

// TestRecheckWhileALinkComesUp: the owner learns better just after it has let a peer in, and its Recheck does not find the link yet.
// The link ends all the same, whoever has dialled.
func TestRecheckWhileALinkComesUp(t *testing.T) {
	for _, dialled := range []bool{false, true} {
		auth := testAuthority(t)
		var knows atomic.Bool
		var owner atomic.Pointer[Transport]
		a := startNode(t, auth, "pg1", func(o *Options) {
			o.Silence = time.Hour // a busy machine ends no link
			o.Accept = func(Hello) error {
				if knows.Swap(true) {
					return errors.New("it was rolled back")
				}
				owner.Load().Recheck()
				return nil
			}
		})
		owner.Store(a.Transport)
		b := startNode(t, auth, "pg2", func(o *Options) {
			o.Silence = time.Hour
			o.Holder = nil // or it says a second Hello, which is judged anew
		})
		if dialled {
			a.setPeers(b.peer("pg2"))
		} else {
			b.setPeers(a.peer("pg1"))
		}
		if d := await(t, a.inbox, "link down", down(dialled)); d.Cause != CauseLocal {
			t.Errorf("%+v", d)
		}
	}
}
