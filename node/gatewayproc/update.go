// SPDX-License-Identifier: Apache-2.0

package gatewayproc

import (
	"encoding/json"
	"time"

	"github.com/pgquorum/pgquorum/config/certs"
)

// A gateway authenticates its links to the nodes with a certificate that is derived from the gateway key. An operator
// can replace that key, or the log level, without ending sessions: PID 1 sends its gateway process the whole
// configuration again.

// CertificateName is the name of every gateway on its links.
const CertificateName = "gateway"

// Identity is what a gateway links with.
type Identity struct {
	*certs.Identity
	Fingerprint string // of its current key
}

// identity is nil without a key.
func (c ChildConfig) identity() *Identity {
	key := certs.Key{Clean: c.Key, Verbatim: c.VerbatimKey}
	id, err := key.Gateway(CertificateName, c.OtherKeys...)
	if err != nil {
		return nil
	}
	return &Identity{id, key.Fingerprint()}
}

// Update changes the running child, and later ones.
func (d *Supervisor) Update(key certs.Key, others []certs.Key, logLevel string) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	c := &d.opt.Order
	c.Key, c.VerbatimKey, c.OtherKeys, c.LogLevel = key.Clean, key.Verbatim, others, logLevel
	_ = d.control.SetWriteDeadline(time.Now().Add(time.Second))
	_ = json.NewEncoder(d.control).Encode(c) // there may be no child at the moment
}
