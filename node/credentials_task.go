// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
)

// pgKeys follows a rotation of certificates and passwords.
type pgKeys interface {
	UseUpstreamKeys(generation uint64) error
	ReloadCertificate() error
	KeysInData(ctx context.Context) (uint64, error)
}

// refreshKeys puts the credentials that applyCredentials has set into force (PROTOCOL 9.14).
func (s *localServer) refreshKeys(ctx context.Context, t agent.Task) (r agent.Result, err error) {
	pg := s.pg
	if err := pg.UseUpstreamKeys(t.Keys.Upstream); err != nil || !t.Keys.Running {
		return r, err
	}
	err = pg.ReloadCertificate()
	r.Keys.Busy = errors.Is(err, pgctl.ErrBusy)
	if r.Keys.Busy {
		return r, nil
	}
	if err == nil && t.Primary {
		_, err = s.pg.EnsureRoles(ctx)
	}
	if err == nil {
		r.Keys.InData, err = pg.KeysInData(ctx)
	}
	return r, err
}
