// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/api/doctor"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/libpq"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// `pgquorum psql` and `pgquorum dump` reach the primary from any container, so that the user need not know which node
// that is. They ask the local node for the status, set PGHOST and PGPORT accordingly, and replace this process by the
// client program. They prefer the Unix socket, because a connection to another node needs a password. A gateway is a
// container that only forwards clients to the primary.

// Psql executes the image's psql, connected to the primary. All arguments are passed on.
func Psql(ctx context.Context, c Call) int { return c.execClient(ctx, "psql", false) }

// dump executes pg_dump on the present data. Another node's Postgres asks for a password, so without one a standby reads its own.
func dump(ctx context.Context, c Call) int {
	return c.execClient(ctx, "pg_dump", c.Getenv("PGPASSWORD") == "" && c.Getenv("PGPASSFILE") == "")
}

func (c Call) execClient(ctx context.Context, program string, standbyWillDo bool) int {
	cl := c.client()
	d, err := cl.status(ctx)
	var to []string
	switch {
	case errors.Is(err, errGateway): // its own port routes to the primary
		to = []string{"PGHOST=localhost", "PGPORT=5432"}
	case err != nil && cl.standalone, cl.inPlace:
		to = c.socketEnv()
	case err != nil:
		return c.fail(err)
	case d.Primary == "":
		fmt.Fprintf(c.Stderr, "pgquorum: there is no primary: %s\n", doctor.NoPrimary(d))
		return exitNoPrimary
	case d.Primary == d.Node, c.isInPlaceOfServer():
		to = c.socketEnv()
	case standbyWillDo && memberNamed(d, d.Node).Streaming:
		fmt.Fprintf(c.Stderr, "pgquorum: reading the standby %s, which may lag, and has no rows of unlogged tables; the primary is %s\n", d.Node, d.Primary)
		to = c.socketEnv()
	case c.hasTunnels(): // the primary rejects this machine's address
		port, _ := c.listenAddress()
		if to = gatewayEnv(d, perimeter.ReadNetworks(), port); to == nil {
			return c.fail(fmt.Errorf("only gateways reach %s from here, and this node's network has none: start one, or run this on %[1]s", d.Primary))
		}
	default:
		if to = primaryEnv(d); to == nil {
			return c.fail(fmt.Errorf("the address of %s is not known yet: try again", d.Primary))
		}
	}
	path, err := proc.Lookup(program, c.Env)
	if err != nil {
		return c.fail(fmt.Errorf("there is no %s in this image: use a node with data", program))
	}
	if err := dropRoot(); err != nil {
		return c.fail(fmt.Errorf("drop root privileges: %w", err))
	}
	return c.fail(fmt.Errorf("run %s: %w", program, syscall.Exec(path, append([]string{program}, c.Args...), c.psqlEnv(to))))
}

// isInPlaceOfServer reports whether this is a gateway's container whose socket leads to the primary, whichever node has
// answered. A node that extends the gateway's service has its variables too.
func (c Call) isInPlaceOfServer() bool {
	return c.envOrFile("PGQUORUM_GATEWAY_SOCKETS") != "" && c.envOrFile("PGQUORUM_SHARE_SOCKETS") == ""
}

// primaryEnv returns the libpq variables for the primary's address.
func primaryEnv(d status.Doc) []string {
	for _, m := range d.Members {
		if m.Role == status.RolePrimary && m.Host != "" && m.Port != 0 {
			return []string{"PGHOST=" + m.Host, "PGPORT=" + strconv.Itoa(m.Port)}
		}
	}
	return nil
}

func (c Call) hasTunnels() bool {
	return !slices.Contains([]string{"", "off", "no", "false", "0"}, strings.ToLower(c.envOrFile("PGQUORUM_TUNNEL")))
}

// gatewayEnv returns the libpq variables for a gateway on the node's own networks, or nil. In place of a server, it has that one's port.
func gatewayEnv(d status.Doc, own perimeter.Networks, port string) []string {
	for _, g := range d.Gateways {
		if address, err := netip.ParseAddr(g.Address); err == nil && own.IsInside(address) {
			return []string{"PGHOST=" + g.Address, "PGPORT=" + port}
		}
	}
	return nil
}

func (c Call) socketEnv() []string {
	port, dir := c.listenAddress()
	return []string{"PGHOST=" + dir, "PGPORT=" + port}
}

// psqlEnv returns psql's environment. PGUSER and PGDATABASE are kept if set. HOME is removed, so that psql uses that of
// its own user.
func (c Call) psqlEnv(to []string) []string {
	env := slices.DeleteFunc(slices.Clone(c.Env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return slices.Contains([]string{"HOME", "PGHOST", "PGPORT", "PGHOSTADDR", "PGSERVICE"}, name)
	})
	if len(to) > 0 && strings.HasPrefix(to[0], "PGHOST=/") {
		env = libpq.ForSocket(env)
	}
	user := cmp.Or(c.Getenv("PGUSER"), c.envOrFile("POSTGRES_USER"), "postgres")
	return append(env, append(to, "PGUSER="+user, "PGDATABASE="+cmp.Or(c.Getenv("PGDATABASE"), c.envOrFile("POSTGRES_DB"), user))...)
}

// ClientEnv is the environment of psql for a Unix socket, without PGHOST and PGPORT.
func (c Call) ClientEnv() []string { return libpq.ForSocket(c.psqlEnv(nil)) }

// envOrFile returns a variable, or the content of the file that NAME_FILE names. An unreadable file counts as empty.
func (c Call) envOrFile(name string) string {
	text, _ := bounded.ReadSettingFile(c.Getenv(name + "_FILE"))
	return cmp.Or(c.Getenv(name), strings.TrimSpace(textfile.Decode(text)))
}

// dropRoot sets the real and saved IDs to the effective ones, so that psql cannot regain root.
func dropRoot() error {
	uid, gid := os.Geteuid(), os.Getegid()
	return errors.Join(syscall.Setresgid(gid, gid, gid), syscall.Setresuid(uid, uid, uid))
}
