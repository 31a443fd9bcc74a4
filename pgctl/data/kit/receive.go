// SPDX-License-Identifier: Apache-2.0

package kit

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// A node with an empty volume has no kit, and could not start what it clones. So it first reads the kit of its
// source, through an SQL session of the replication role (PROTOCOL 20.2).

// Link is the path at which other nodes read our kits. The replication role can read only inside the data directory,
// and both pg_basebackup and pg_rewind exclude pg_stat_tmp.
const Link = "pg_stat_tmp/pgquorum_kit"

// Publish creates Link in a data directory.
func Publish(state, data string) error {
	link, to := filepath.Join(data, Link), filepath.Join(state, Dir)
	if at, _ := os.Readlink(link); at == to {
		return nil
	}
	_ = os.Remove(link)
	return os.Symlink(to, link)
}

// Query returns SQL that reads another node's kit, using only the functions granted for pg_rewind.
func Query(major int) string {
	return "WITH RECURSIVE f(path, dir) AS (SELECT '" + Link + "/" + strconv.Itoa(major) + "', true" +
		" UNION ALL SELECT f.path || '/' || n, s.isdir FROM f, pg_ls_dir(f.path, true, false) n, pg_stat_file(f.path || '/' || n, true) s" +
		" WHERE f.dir AND n <> '" + fallbackLibDir + "') SELECT path, pg_read_binary_file(path) FROM f WHERE NOT dir"
}

// Receive writes a kit from the result of Query, in the binary format of COPY.
func Receive(ctx context.Context, state string, major int, from io.Reader) error {
	name := ""
	r := bufio.NewReader(from)
	const header = 11 + 4 + 4 // signature, flags, and the length of an extension
	if _, err := r.Discard(header); err != nil {
		return fmt.Errorf("receive a kit: %w", err)
	}
	if columns, err := r.Peek(2); err != nil || columns[0] == 0xff { // the trailer: no rows
		return errors.Join(err, ErrNone)
	}
	err := writeKit(ctx, state, major, &name, func(root *os.Root) error {
		for ctx.Err() == nil {
			var columns int16
			if err := binary.Read(r, binary.BigEndian, &columns); err != nil || columns < 0 {
				return err
			}
			path, err := io.ReadAll(copyField(r))
			if err != nil {
				return err
			}
			// The first directory is the kit's name. It comes from another node, and the kit is renamed to it.
			below := strings.TrimPrefix(string(path), Link+"/"+strconv.Itoa(major)+"/")
			of, file, _ := strings.Cut(below, "/")
			if !filepath.IsLocal(of) {
				return fmt.Errorf("it has a file %q", path)
			}
			name = of
			if err := createFile(root, file, copyField(r)); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("receive a kit: %w", err)
	}
	return nil
}

// copyField returns a reader of the next field of a binary COPY row.
func copyField(r io.Reader) io.Reader {
	var size int32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil || size < 0 {
		return io.LimitReader(r, 0)
	}
	return io.LimitReader(r, int64(size))
}
