// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/internal/pgctl/libpq"
	"github.com/pgquorum/pgquorum/pgctl/proc"
)

// Psql becomes the image's psql, connected to the primary. All arguments are psql's.
func Psql(ctx context.Context, c Call) int {
	cl := c.client()
	d, err := cl.status(ctx)
	var to []string
	switch {
	case errors.Is(err, errGateway): // its own port leads to the primary
		to = []string{"PGHOST=localhost", "PGPORT=5432"}
	case err != nil && cl.single:
		to = c.socket()
	case err != nil:
		return c.fail(err)
	case d.Primary == "":
		fmt.Fprintf(c.Stderr, "pgquorum: there is no primary: %s\n", doctor.NoPrimary(d))
		return exitNoPrimary
	case d.Primary == d.Node:
		to = c.socket()
	default:
		if to = address(d); to == nil {
			return c.fail(fmt.Errorf("the address of %s is not known yet: try again", d.Primary))
		}
	}
	path, err := proc.Lookup("psql", c.Env)
	if err != nil {
		return c.fail(errors.New("there is no psql in this image: use a node with data"))
	}
	if err := leaveRoot(); err != nil {
		return c.fail(fmt.Errorf("give up root: %w", err))
	}
	return c.fail(fmt.Errorf("run psql: %w", syscall.Exec(path, append([]string{"psql"}, c.Args...), c.login(to))))
}

// address is that of the primary's Postgres, for libpq.
func address(d status.Doc) []string {
	for _, m := range d.Members {
		if m.Role == status.RolePrimary && m.Host != "" && m.Port != 0 {
			return []string{"PGHOST=" + m.Host, "PGPORT=" + strconv.Itoa(m.Port)}
		}
	}
	return nil
}

func (c Call) socket() []string {
	port, dir := c.listens()
	return []string{"PGHOST=" + dir, "PGPORT=" + port}
}

// login is the environment of psql. Whoever sets PGUSER or PGDATABASE himself keeps them. Without HOME, psql takes that of the user
// that it runs as.
func (c Call) login(to []string) []string {
	env := slices.DeleteFunc(slices.Clone(c.Env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.Contains([]string{"HOME", "PGHOST", "PGPORT", "PGHOSTADDR", "PGSERVICE"}, name)
	})
	if len(to) > 0 && strings.HasPrefix(to[0], "PGHOST=/") {
		env = libpq.ForSocket(env)
	}
	user := cmp.Or(c.Getenv("PGUSER"), c.orFile("POSTGRES_USER"), "postgres")
	return append(env, append(to, "PGUSER="+user, "PGDATABASE="+cmp.Or(c.Getenv("PGDATABASE"), c.orFile("POSTGRES_DB"), user))...)
}

// orFile is a setting of the image, which may stand in the file that NAME_FILE names. If that cannot be read, it is empty.
func (c Call) orFile(name string) string {
	text, _ := os.ReadFile(c.Getenv(name + "_FILE"))
	return cmp.Or(c.Getenv(name), strings.TrimSpace(string(text)))
}

// leaveRoot makes the user for whom this process acts its only one. Otherwise psql could become root again.
func leaveRoot() error {
	uid, gid := os.Geteuid(), os.Getegid()
	return errors.Join(syscall.Setresgid(gid, gid, gid), syscall.Setresuid(uid, uid, uid))
}
