// SPDX-License-Identifier: Apache-2.0

package versions

import (
	"context"
	"errors"
	"os"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Marker records unfinished work on the data. It is the comment on one of the cluster's roles, so that it reaches the
// next primary through the WAL. A node in place has no role, and no other node to tell, so it keeps a file. That still
// counts once the node has grown.
type Marker struct {
	Ask  QueryFunc
	Role string // quoted; empty in place
	Text string // it is stored, so it must not change
	File string
}

// IsSet reports whether the work is unfinished.
func (m Marker) IsSet(ctx context.Context) (bool, error) {
	if _, err := os.Stat(m.File); err == nil || m.Role == "" {
		return err == nil, nil
	}
	rows, err := m.Ask(ctx, "", "SELECT coalesce(shobj_description("+conf.QuoteLiteral(m.Role)+"::regrole, 'pg_authid'), '')")
	return len(rows) > 0 && rows[0][0] == m.Text, err
}

// Set marks the work as unfinished.
func (m Marker) Set(ctx context.Context) error {
	if m.Role == "" {
		return durable.WriteFile(m.File, []byte(m.Text))
	}
	return m.comment(ctx, conf.QuoteLiteral(m.Text))
}

// Clear marks it as finished.
func (m Marker) Clear(ctx context.Context) error {
	if m.Role == "" {
		return durable.Remove(m.File)
	}
	return errors.Join(m.comment(ctx, "NULL"), durable.Remove(m.File))
}

func (m Marker) comment(ctx context.Context, value string) error {
	_, err := m.Ask(ctx, "", "COMMENT ON ROLE "+m.Role+" IS "+value)
	return err
}
