// SPDX-License-Identifier: Apache-2.0

package past

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// `pgquorum dump --at` gets data back from the backups without touching the cluster. It restores them to a target, a
// point in the past, in a temporary directory, starts a private server there, and runs pg_dump with the user's
// arguments. The restore may take long, so those arguments are tried first.

// Dump restores a target into a scratch directory, and runs pg_dump on it. client has its arguments, environment and
// output. Without PGUSER, it logs in as the superuser of that data. It returns the exit code of pg_dump.
func (j *Job) Dump(ctx context.Context, target backup.RecoveryTarget, dir string, client proc.Spec) (int, error) {
	client.Env = append(client.Env, "PGHOST=/proc/self/fd/3", "PGPORT=5432") // dir may be longer than a socket's path can be
	if err := j.tryDumpOptions(ctx, dir, j.Programs.WithPgDump(client, 0, io.Discard)); err != nil {
		return 0, err
	}
	found, err := j.find(ctx, target, dir)
	if err != nil {
		return 0, err
	}
	d, err := j.restore(ctx, found, dir)
	if err != nil {
		return 0, err
	}
	client, err = d.acceptListedNames(ctx, client) // names as `pgquorum backups --drops` prints them
	if err != nil {
		return 0, err
	}
	stop, err := d.servePrivately(ctx)
	if err != nil {
		return 0, err
	}
	defer stop()
	j.Search.Steps.Begin("dumping " + describe(found))
	for _, name := range []string{"PGUSER", "PGDATABASE"} {
		if proc.Getenv(client.Env, name) == "" {
			client.Env = append(client.Env, name+"="+d.superuser)
		}
	}
	sockets, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	defer sockets.Close()
	client.ExtraFiles = []*os.File{sockets}
	child, err := j.Children.Start(j.Programs.WithPgDump(client, found.Line.Postgres, client.Stderr))
	if err != nil {
		return 0, err
	}
	exit, err := child.Finish(ctx)
	return exit.Status(), err
}

// tryDumpOptions runs pg_dump before there is a server. If it gets as far as the socket, it has accepted its options.
func (j *Job) tryDumpOptions(ctx context.Context, dir string, client proc.Spec) error {
	output, end := filepath.Join(dir, "trial"), slices.Index(client.Args, "--")
	if end < 0 {
		end = len(client.Args)
	}
	// The last file counts, so the user's is not emptied yet.
	own := []string{"--no-password", "--file=" + output}
	var log bytes.Buffer
	err := j.Children.Run(ctx, proc.Spec{
		Path: client.Path, Args: slices.Concat(client.Args[:end], own, client.Args[end:]), Stderr: &log,
		Env: append(slices.Clone(client.Env), "PGUSER=postgres"), // this process may have no user name
	})
	if err != nil && !bytes.Contains(log.Bytes(), []byte(".s.PGSQL.")) {
		return fmt.Errorf("nothing was restored, because pg_dump refuses its arguments: %s", cmp.Or(lastLines(&log), err.Error()))
	}
	return os.RemoveAll(output)
}

// describe says which data a restore yields.
func describe(f backup.Found) string {
	if f.LastCommit.IsZero() {
		return "the data of " + f.Line.ID
	}
	return "the data of " + f.Line.ID + " up to its commit of " + f.LastCommit.UTC().Format(timeLayout)
}

const timeLayout = "2006-01-02 15:04:05.000 UTC"

// servePrivately starts a server whose only socket is in the data directory.
func (d *dataDir) servePrivately(ctx context.Context) (stop func(), err error) {
	hba := d.File("pgquorum_dump.hba")
	// Prepared transactions are not committed, and their locks would block the dump.
	if err := errors.Join(clearDir(d.File("pg_twophase")), durable.Remove(d.File(restored.AutoFile)), os.WriteFile(hba, []byte("local all all trust\n"), 0o600)); err != nil {
		return nil, err
	}
	settings := []string{"listen_addresses=", "port=5432", "unix_socket_directories=.", "hba_file=" + hba, "ident_file=/dev/null", "autovacuum=off", "fsync=off"}
	if pgmajors.LoginTriggers.In(d.major) {
		settings = append(settings, "event_triggers=off")
	}
	var log bytes.Buffer
	// The settings in isolation turn off archiving, synchronous replication and background workers.
	spec := d.command("postgres", d.ServerArgs(append(settings, isolation...)...)...)
	spec.Stderr = &log
	server, err := d.job.Children.Start(spec)
	if err != nil {
		return nil, err
	}
	stop = func() {
		_ = server.Signal(syscall.SIGQUIT)
		<-server.Done()
	}
	err = poll.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		select {
		case <-server.Done():
			return false, fmt.Errorf("postgres does not start on the restored data: %s", lastLines(&log))
		default:
			state, _ := os.ReadFile(d.File("postmaster.pid"))
			return bytes.Contains(state, []byte("\nready")), nil
		}
	})
	if err != nil {
		stop()
	}
	return stop, err
}

// clearDir deletes the content of a directory, which may be a mount point, except the entries named.
func clearDir(dir string, except ...string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !slices.Contains(except, e.Name()) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// The ways to name a server to pg_dump: -h, also behind other short options, --host or its abbreviations, and a
// connection string in place of the database's name.
var (
	hostOption = regexp.MustCompile(`^(-[abBcCOsvwWx]*h|--ho(st?)?(=|$))`)
	hostInName = regexp.MustCompile(`(^|^-d|[\s=])(postgres(ql)?://|(host|hostaddr|service)\s*=)`)
)

// CheckDumpArgs refuses arguments with which pg_dump would read another server, whose data would pass for the past.
func CheckDumpArgs(args []string) error {
	for _, arg := range args {
		if hostOption.MatchString(arg) || hostInName.MatchString(arg) {
			return errors.New("with --at, the dump is of a temporary server: name only the database, and no host, service or URL")
		}
	}
	return nil
}
