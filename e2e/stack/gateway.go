// SPDX-License-Identifier: Apache-2.0

package stack

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// WaitGateway waits until the gateway routes clients to a primary. Docker accepts connections on its ports before it
// listens.
func (s *Stack) WaitGateway(ctx context.Context) error {
	return docker.Wait(ctx, "the gateway to be ready", func(ctx context.Context) error {
		c, err := s.Container(ctx, Gateway)
		if err != nil {
			return err
		}
		res, err := c.Exec(ctx, "pgquorum", "health", "--ready")
		if err == nil && res.Code != 0 {
			err = errors.New(firstLine(res.Stderr))
		}
		return err
	})
}

// CheckPassword logs in to the primary through the gateway. Volumes keep the password they were created with, whatever
// the file has now.
func (s *Stack) CheckPassword(ctx context.Context) error {
	if err := s.WaitGateway(ctx); err != nil {
		return err
	}
	dsn, err := s.Address()
	if err != nil {
		return err
	}
	c, err := pgx.Connect(ctx, dsn)
	if err == nil {
		return c.Close(ctx)
	}
	const wrong = "28P01" // invalid_password
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == wrong {
		return fmt.Errorf("log in to project %s: the password in %s is not that of its volumes: another checkout made them, or the file was recreated. "+
			"Nothing was changed. Put the old file back, or delete the data with make destroy", s.opt.Project, filepath.Join(s.opt.Secrets, "postgres_password"))
	}
	return fmt.Errorf("log in to project %s: %w", s.opt.Project, err)
}
