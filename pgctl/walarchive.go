// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/walarchive"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// With archive_command, a failover leaves a gap in the archive: a standby marks WAL as archived when it receives it, so
// nobody sends what the old primary had yet to. Package walarchive closes such gaps. Every node retains the WAL after
// the archive's end in a slot, and the next primary has its archiver send it, after fetching from a peer what it lacks.
// This file gives that package the server, the shell and the peers.

// ArchiveKeeper returns the Reconciler that fills gaps in the archive of the user's archive_command (PROTOCOL 12.13). A
// node has one.
func (p *Postgres) ArchiveKeeper() *walarchive.Reconciler {
	return walarchive.New(archiveServer{p}, p.opt.DataDir, p.opt.StateDir, p.opt.Log)
}

// HistoriesOf returns the timeline history files of a server.
func HistoriesOf(p *Postgres) walarchive.Histories {
	return walarchive.Histories{Dir: p.dataFile("pg_wal"), Mode: func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, fenceLimit) // a standby may accept no session before it streams
		defer cancel()
		out, err := p.queryPooled(ctx, forUrgent, "SHOW archive_mode")
		if err != nil {
			return "", err
		}
		return out[0][0][0], nil
	}}
}

// withArchiveSlot adds the slot that retains WAL which is not archived yet.
func (p *Postgres) withArchiveSlot(members []cluster.SlotTarget) []cluster.SlotTarget {
	a := walarchive.LoadProgress(p.opt.StateDir)
	// No end of the archive is on record. Otherwise the slot retains the WAL from that end, Until, on.
	if a.Timeline == 0 {
		return members
	}
	return append(slices.Clone(members), cluster.SlotTarget{Archive: true, Command: true, End: a.Until})
}

const (
	archiveQueryLimit   = 5 * time.Second
	archiveCommandLimit = time.Minute
)

const archiveSQL = `SELECT current_setting('archive_mode'),
	CASE WHEN coalesce(current_setting('archive_library', true), '') = '' THEN current_setting('archive_command') END,
	standby, CASE WHEN NOT standby THEN left(pg_walfile_name(pg_current_wal_insert_lsn()), 8) END, CASE WHEN NOT standby THEN pg_current_wal_flush_lsn() END,
	pg_size_bytes(current_setting('wal_segment_size')), (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint,
	(SELECT max(pid) FROM pg_stat_activity WHERE backend_type = 'archiver'),
	last_archived_wal, (extract(epoch FROM last_archived_time) * 1e6)::bigint, last_failed_wal, (extract(epoch FROM last_failed_time) * 1e6)::bigint
	FROM pg_stat_archiver, pg_is_in_recovery() standby`

// archiveServer is a walarchive.Server.
type archiveServer struct{ *Postgres }

func (s archiveServer) State(ctx context.Context) (walarchive.State, error) {
	ctx, cancel := context.WithTimeout(ctx, archiveQueryLimit)
	defer cancel()
	out, err := s.queryPooled(ctx, forMonitoring, archiveSQL)
	if err != nil {
		return walarchive.State{}, err
	}
	r := out[0][0]
	timeline, _ := strconv.ParseUint(r[3], 16, 32) // a standby has none
	return walarchive.State{
		Mode: r[0], Command: r[1], Standby: r[2] == "t", Flush: cluster.Position{Timeline: cluster.Timeline(timeline), LSN: parseLSN(r[4])},
		SegmentSize: uint32(parseUint(r[5])), Started: time.UnixMicro(int64(parseUint(r[6]))), Archiver: int(parseUint(r[7])),
		Stats: walarchive.Stats{Archived: r[8], ArchivedAt: int64(parseUint(r[9])), Failed: r[10], FailedAt: int64(parseUint(r[11]))},
	}, nil
}

func (s archiveServer) SwitchWAL(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, archiveQueryLimit)
	defer cancel()
	// pg_switch_wal does nothing if no WAL was written since the last switch.
	_, err := s.execFresh(ctx, "archive", "SELECT pg_logical_emit_message(false, '"+cluster.MessagePrefix+"', 'archive'); SELECT pg_switch_wal()")
	return err
}

func (archiveServer) Wake(archiver int) {
	if archiver > 0 {
		_ = syscall.Kill(archiver, syscall.SIGUSR1) // one that has exited is replaced, and the new one scans at once
	}
}

func (s archiveServer) Shell(ctx context.Context, command string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, archiveCommandLimit)
	defer cancel()
	_, err := s.runTool(ctx, toolSpec{name: "/bin/sh", dir: s.opt.DataDir, args: []string{"-c", command}})
	if failed, ok := errors.AsType[*toolError](err); ok && failed.exit.Code > 0 {
		return failed.exit.Code, nil
	}
	return 0, err
}

func (s archiveServer) ListWAL(ctx context.Context, from walarchive.Peer) ([]string, error) {
	out, err := s.queryPeer(ctx, from, "SELECT pg_ls_dir('pg_wal', false, false)")
	return strings.Fields(out), err
}

func (s archiveServer) ReadWAL(ctx context.Context, from walarchive.Peer, name string, size uint32, to io.Writer) error {
	const piece = 512 << 10 // in base64, it fits into what is kept of a program's output
	for at := uint32(0); at < size; at += piece {
		out, err := s.queryPeer(ctx, from, fmt.Sprintf("SELECT encode(pg_read_binary_file(%s, %d, %d, false), 'base64')", conf.QuoteLiteral("pg_wal/"+name), at, piece))
		if err == nil {
			_, err = io.Copy(to, base64.NewDecoder(base64.StdEncoding, strings.NewReader(out)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queryPeer runs a statement on a peer, with the privileges of pg_rewind.
func (s archiveServer) queryPeer(ctx context.Context, from walarchive.Peer, sql string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, archiveCommandLimit)
	defer cancel()
	env, err := s.sourceEnv(Source{Host: from.Host, Port: from.Port}, "pgq_archive")
	if err != nil {
		return "", err
	}
	return s.querySourceAnyDB(ctx, env, sql)
}
