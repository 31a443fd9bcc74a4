// SPDX-License-Identifier: Apache-2.0

package basebackup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// This is a client of the replication protocol's BASE_BACKUP command, for this node's own server. Unlike pg_basebackup,
// it writes no files: it hands each tar archive to a Sink as it arrives, so a backup needs no disk space. A Sink gets
// further information by implementing the optional interfaces below.

// Server is how to connect to this node's Postgres.
type Server struct {
	Dir      string // of its unix socket
	Port     int
	Role     string // as which pgquorum logs in
	Password string
}

// Archive is one tar file: the data directory without its tablespaces, or one tablespace.
type Archive struct {
	Name string // base.tar, 16385.tar
	Path string // of the tablespace
}

// Sink receives the files of a base backup in sequence: the archives, then the backup manifest, which lists their
// files in the same order.
type Sink interface {
	Archive(a Archive) (io.WriteCloser, error)
	Manifest() (io.WriteCloser, error)
	Progress(bytes int64)
}

// Estimator is a Sink that wants to know the server's estimate of the total size, before the first archive.
type Estimator interface {
	Estimate(bytes int64)
}

// Starter is a Sink that wants to know where recovery will start, before the first archive.
type Starter interface {
	Start(at cluster.Position)
}

// PageChecker is a Sink that may check the pages itself. A wrong checksum then does not end the backup.
type PageChecker interface {
	ChecksPages() bool
}

// Run takes a base backup, optionally with its WAL. It returns the WAL range that recovery needs to reach consistency,
// and the server's shared_preload_libraries.
func Run(ctx context.Context, s Server, withWAL bool, to Sink) (start, end cluster.Position, libraries string, err error) {
	conn, err := connect(ctx, s)
	if err != nil {
		return start, end, "", fmt.Errorf("connect for a base backup: %w", err)
	}
	defer func() { _ = conn.Conn().Close() }() // also aborts an unfinished backup
	shown, err := conn.Exec(ctx, "SHOW shared_preload_libraries").ReadAll()
	if err != nil {
		return start, end, "", fmt.Errorf("read shared_preload_libraries: %w", err)
	}
	libraries = string(shown[0].Rows[0][0])
	start, end, err = streamBackup(ctx, conn, withWAL, to)
	if err != nil {
		err = fmt.Errorf("make a base backup: %w", err)
	}
	return start, end, libraries, err
}

func connect(ctx context.Context, s Server) (*pgconn.PgConn, error) {
	// main has unset libpq's variables, which pgx would obey. A physical replication connection has no database.
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host='%s' port=%d user=%s sslmode=disable passfile=/dev/null", s.Dir, s.Port, conf.LocalRole))
	if err != nil {
		return nil, err
	}
	cfg.Fallbacks, cfg.TLSConfig, cfg.ValidateConnect = nil, nil, nil
	cfg.Database, cfg.User, cfg.Password = "", cmp.Or(s.Role, conf.LocalRole), s.Password
	cfg.RuntimeParams = map[string]string{"replication": "true", "application_name": "pgquorum_backup"}
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend { // a read for each message would cost more than its checksum
		return pgproto3.NewFrontend(bufio.NewReaderSize(r, 256<<10), w)
	}
	return pgconn.ConnectConfig(ctx, cfg)
}

func streamBackup(ctx context.Context, conn *pgconn.PgConn, withWAL bool, to Sink) (start, end cluster.Position, err error) {
	r := responseReader{to: to}
	checker, ok := to.(PageChecker)
	verify := !ok || !checker.ChecksPages()
	handle, command := r.handleMessage, fmt.Sprintf(
		"BASE_BACKUP (LABEL 'pgquorum', CHECKPOINT 'fast', WAIT false, MANIFEST 'yes', TABLESPACE_MAP true, PROGRESS true, WAL %t, VERIFY_CHECKSUMS %t)", withWAL, verify)
	major, err := kit.ParseMajor(" " + conn.ParameterStatus("server_version"))
	if err != nil {
		return start, end, err
	}
	if !pgmajors.BackupTargets.In(major) {
		handle, command = (&legacyReader{responseReader: &r}).handleMessage, legacyCommand(withWAL)
		if !verify {
			command += " NOVERIFY_CHECKSUMS"
		}
	}
	conn.Frontend().SendQuery(&pgproto3.Query{String: command})
	if err := conn.Frontend().Flush(); err != nil {
		return start, end, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Conn().Close() })()
	for {
		m, err := conn.Frontend().Receive()
		if err != nil {
			err = cmp.Or(context.Cause(ctx), err)
		} else {
			var done bool
			if done, err = handle(m); done {
				return r.positions[0], r.positions[1], nil
			}
		}
		if err != nil {
			return start, end, errors.Join(err, r.close())
		}
	}
}

// responseReader tracks the response to BASE_BACKUP: a row with the start LSN, the tablespace rows, the COPY stream,
// and a row with the end LSN.
type responseReader struct {
	to        Sink
	results   int                // the result sets that have begun
	estimate  int64              // in bytes, of the tablespaces so far
	positions []cluster.Position // the start, and then the end
	file      io.WriteCloser     // the archive or manifest that is being received; nil: none
}

func (r *responseReader) handleMessage(m pgproto3.BackendMessage) (done bool, err error) {
	switch m := m.(type) {
	case *pgproto3.ErrorResponse:
		return false, pgconn.ErrorResponseToPgError(m)
	case *pgproto3.RowDescription:
		r.results++
	case *pgproto3.DataRow:
		if r.results == 2 { // the tablespaces, which the COPY stream names too
			r.addEstimate(m.Values)
			return false, nil
		}
		p, err := parsePosition(m.Values)
		if to, wanted := r.to.(Starter); wanted && len(r.positions) == 0 {
			to.Start(p)
		}
		r.positions = append(r.positions, p)
		return false, err
	case *pgproto3.CopyData:
		return false, r.handleCopyData(m.Data)
	case *pgproto3.CopyDone:
		return false, r.close()
	case *pgproto3.ReadyForQuery:
		if len(r.positions) != 2 {
			return false, errors.New("the server did not report the start and end LSN")
		}
		return true, nil
	}
	return false, nil
}

// addEstimate takes the row of a tablespace, whose third column is its size in kB.
func (r *responseReader) addEstimate(row [][]byte) {
	to, wanted := r.to.(Estimator)
	if !wanted || len(row) < 3 {
		return
	}
	if kB, err := strconv.ParseInt(string(row[2]), 10, 64); err == nil {
		r.estimate += kB << 10
		to.Estimate(r.estimate)
	}
}

func parsePosition(row [][]byte) (p cluster.Position, err error) {
	if len(row) < 2 {
		return p, errors.New("the server sent a row without LSN and timeline")
	}
	if p.LSN, err = cluster.ParseLSN(string(row[0])); err != nil {
		return p, err
	}
	t, err := strconv.ParseUint(string(row[1]), 10, 32)
	p.Timeline = cluster.Timeline(t)
	return p, err
}

// handleCopyData handles one CopyData message, whose first byte is its type: 'n' begins an archive, 'm' the manifest,
// 'd' has their data, and 'p' reports progress.
func (r *responseReader) handleCopyData(b []byte) error {
	if len(b) == 0 {
		return errors.New("empty CopyData message")
	}
	kind, b := b[0], b[1:]
	switch kind {
	case 'd':
		return r.write(b)
	case 'n':
		name, rest, ok := bytes.Cut(b, []byte{0})
		path, _, okPath := bytes.Cut(rest, []byte{0})
		if !ok || !okPath {
			return errors.New("an archive without a name")
		}
		if err := r.close(); err != nil {
			return err
		}
		var err error
		r.file, err = r.to.Archive(Archive{string(name), string(path)})
		return err
	case 'm':
		if err := r.close(); err != nil {
			return err
		}
		var err error
		r.file, err = r.to.Manifest()
		return err
	case 'p':
		if len(b) >= 8 {
			r.to.Progress(int64(binary.BigEndian.Uint64(b)))
		}
	}
	return nil
}

func (r *responseReader) write(b []byte) error {
	if r.file == nil {
		return errors.New("CopyData before any archive or manifest")
	}
	_, err := r.file.Write(b)
	return err
}

func (r *responseReader) close() error {
	if r.file == nil {
		return nil
	}
	f := r.file
	r.file = nil
	return f.Close()
}
