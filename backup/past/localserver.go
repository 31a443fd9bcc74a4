// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"encoding/hex"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/config"
)

// WAL identifies a dropped table by numbers. To print names, `pgquorum backups --drops` also reads the files of the
// running server's catalogs, and has it convert names to UTF-8. Both are optional, so a failure is never an error.

const localServerTimeout = 10 * time.Second

// LocalServer is the server behind this container's socket. A gateway that stands in for one has that socket, but no data directory.
type LocalServer struct {
	SocketDir string
	Env       []string // libpq's variables
}

// ReadFile returns a file of its data directory. It returns nil if the server refuses, or belongs to another system.
func (s LocalServer) ReadFile(ctx context.Context, system uint64, path string) []byte {
	return s.selectBytes(ctx, "SELECT pg_read_binary_file($1) FROM pg_control_system() WHERE system_identifier = $2", path, strconv.FormatInt(int64(system), 10))
}

// ToUTF8 converts a name from one of Postgres' encodings. It returns the name as it is if the server cannot.
func (s LocalServer) ToUTF8(ctx context.Context, name string, encoding int) string {
	const sqlASCII, inUTF8 = 0, 6
	isASCII := !strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII })
	if isASCII || encoding == sqlASCII || encoding == inUTF8 {
		return name
	}
	converted := s.selectBytes(ctx, "SELECT convert(decode($1, 'hex'), pg_encoding_to_char($2), 'UTF8')", hex.EncodeToString([]byte(name)), strconv.Itoa(encoding))
	return cmp.Or(string(converted), name)
}

// selectBytes returns the bytea that a query selects, or nil.
func (s LocalServer) selectBytes(ctx context.Context, query, first, second string) []byte {
	ctx, cancel := context.WithTimeout(ctx, localServerTimeout)
	defer cancel()
	cfg, err := pgconn.ParseConfig("host=" + s.SocketDir)
	if err != nil {
		return nil
	}
	cfg.User, cfg.Database = cmp.Or(config.Lookup(s.Env, "PGUSER"), cfg.User), config.Lookup(s.Env, "PGDATABASE")
	cfg.RuntimeParams["search_path"] = "pg_catalog"
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close(ctx) }()
	const binaryFormat = 1
	result := conn.ExecParams(ctx, query, [][]byte{[]byte(first), []byte(second)}, nil, nil, []int16{binaryFormat}).Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return nil
	}
	return result.Rows[0][0]
}
