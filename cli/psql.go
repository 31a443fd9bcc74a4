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
	becomeUser(c.socketFile(), cl.path)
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

func (c Call) socketFile() string {
	port, dir := c.listens()
	return dir + "/.s.PGSQL." + port
}

// login is the environment of psql. Whoever sets PGUSER or PGDATABASE himself keeps them. Without HOME, psql takes that of the user
// that it runs as.
func (c Call) login(to []string) []string {
	env := slices.DeleteFunc(slices.Clone(c.Env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.Contains([]string{"HOME", "PGHOST", "PGPORT", "PGHOSTADDR", "PGSERVICE"}, name)
	})
	user := cmp.Or(c.Getenv("PGUSER"), c.Getenv("POSTGRES_USER"), "postgres")
	return append(env, append(to, "PGUSER="+user, "PGDATABASE="+cmp.Or(c.Getenv("PGDATABASE"), c.Getenv("POSTGRES_DB"), user))...)
}

// becomeUser takes the identity of the user that runs Postgres, who owns the first of these files that is there. pg_hba.conf may let
// nobody else in over the socket. Without the right to change its user, root stays root, and Postgres decides.
func becomeUser(files ...string) {
	if os.Getuid() != 0 || syscall.Setresuid(-1, 0, -1) != nil { // see becomeOwner
		return
	}
	for _, file := range files {
		if info, err := os.Lstat(file); err == nil { // he can make it a link to a file of root
			owner := info.Sys().(*syscall.Stat_t)
			_ = errors.Join(syscall.Setgroups(nil), syscall.Setgid(int(owner.Gid)), syscall.Setuid(int(owner.Uid)))
			return
		}
	}
}
