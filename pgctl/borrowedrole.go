// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"os"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A standby cannot create our local role in the copy of another server. Until that role arrives through WAL, our sessions
// borrow one of that server's superusers (PROTOCOL 23.3).
const borrowedRoleFile = "borrowed-role"

// BorrowRole makes our sessions log in as another superuser, from the next start on.
func (p *Postgres) BorrowRole(name string) error {
	if name == conf.LocalRole {
		return nil
	}
	if err := durable.WriteFile(p.stateFile(borrowedRoleFile), []byte(name)); err != nil {
		return err
	}
	p.loadBorrowedRole()
	return nil
}

func (p *Postgres) loadBorrowedRole() {
	name, _ := os.ReadFile(p.stateFile(borrowedRoleFile))
	p.borrowed.Store(new(string(name)))
}

// borrowedRole is "" if our sessions use the local role.
func (p *Postgres) borrowedRole() string {
	if name := p.borrowed.Load(); name != nil {
		return *name
	}
	return ""
}

// returnRole is for data that has our local role.
func (p *Postgres) returnRole() error {
	if p.borrowedRole() == "" {
		return nil
	}
	if err := durable.Remove(p.stateFile(borrowedRoleFile)); err != nil {
		return err
	}
	p.loadBorrowedRole()
	p.sessions.invalidate()
	return nil
}

// ReturnBorrowedRole goes back to our local role, once this standby has replayed its creation.
func (p *Postgres) ReturnBorrowedRole(ctx context.Context) error {
	if p.borrowedRole() == "" {
		return nil
	}
	out, err := p.queryPooled(ctx, forMonitoring, "SELECT FROM pg_authid WHERE rolsuper AND rolcanlogin AND rolname = '"+conf.LocalRole+"'")
	if err != nil || len(out[0]) == 0 {
		return err
	}
	return p.returnRole()
}
