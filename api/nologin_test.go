// SPDX-License-Identifier: Apache-2.0

package api

import (
	"testing"
	"time"
)

// TestNoLoginIsNotReady: a primary that serves is of no use while its pg_hba.conf rejects everybody.
func TestNoLoginIsNotReady(t *testing.T) {
	v := commitsWait(time.Second)
	if a := inService(v); !a.ok {
		t.Fatalf("%+v", a)
	}
	v.Local.NoLogin = "pg_hba.conf lets no client in"
	if a := inService(v); a.ok || a.why != v.Local.NoLogin {
		t.Errorf("%+v", a)
	}
}
