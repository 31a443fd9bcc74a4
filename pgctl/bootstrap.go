// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/internal/pgctl/hacleanup"
	"github.com/pgquorum/pgquorum/internal/pgctl/initdb"
	"github.com/pgquorum/pgquorum/internal/pgctl/libpq"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Init creates a new data directory with the scripts of the image if it has the official ones, so that everything happens
// that a derived image does at its first start. Only the founder of a cluster calls it. If it fails, its processes are ended, but its
// files stay until the next Init, for people who look for the reason.
func (p *Postgres) Init(ctx context.Context) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.init(ctx); err != nil {
		return fmt.Errorf("initialise data directory: %w", err)
	}
	return nil
}

// killedLimit is how long killed processes may take to end.
const killedLimit = 10 * time.Second

// endFailed ends what the scripts of a failed initialisation have left running, such as a server that they had started for
// themselves. The initialisation may have failed because this node is being stopped, but that must not interrupt this.
func (p *Postgres) endFailed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killedLimit)
	defer cancel()
	if err := errors.Join(p.opt.Children.KillAll(), p.opt.Children.Gone(ctx)); err != nil {
		return err
	}
	return p.dir.FailInit()
}

func (p *Postgres) init(ctx context.Context) error {
	if err := p.dir.BeginInit(); err != nil {
		return err
	}
	err := p.runInit(ctx)
	var c wal.Control
	if err == nil {
		c, err = wal.ReadControl(p.opt.DataDir)
	}
	if err == nil && c.State != wal.StateShutDown {
		err = fmt.Errorf("the init script left the server %s", c.State)
	}
	if err != nil {
		return errors.Join(err, p.endFailed(ctx))
	}
	return p.dir.EndInit(c.SystemID)
}

// runInit makes the database: by the script of the image for that, else by the functions of its entrypoint if that is the
// official one, else by our own code.
func (p *Postgres) runInit(ctx context.Context) error {
	var env []string
	for _, kv := range libpq.ForSocket(p.opt.Env) {
		name, _, _ := strings.Cut(kv, "=")
		if !strings.HasPrefix(name, "PGQUORUM_") && name != "PGDATA" && name != "POSTGRES_INITDB_ARGS" {
			env = append(env, kv)
		}
	}
	env = append(env, "PGDATA="+p.opt.DataDir, "POSTGRES_INITDB_ARGS="+p.initArgs())
	var out initOutput
	run := toolSpec{env: env, passOn: true, stdout: out.stdout, stderr: out.stderr}
	server := slices.Concat(p.opt.ServerArgs, conf.InitArgs(p.userSettings()))
	if p.userSettings()["data_directory"] != "" {
		server = append(server, "-c", "data_directory="+p.opt.DataDir)
	}
	args := append([]string{"postgres"}, server...)
	if path, err := proc.Lookup(p.opt.EnsureInit, env); err == nil {
		run.name, run.args = path, args
	} else if path, ours := initdb.Entrypoint(p.opt.Entrypoint, env); !ours {
		run.name, run.path, run.args = "bash", true, append([]string{"-c", sourcedInit, "init", path}, args...)
	} else {
		if path != "" {
			p.opt.Log.Info("the image's entrypoint is not made from the official one, and is not used", "path", path)
		}
		return p.ownInit(ctx, env, server, &out)
	}
	_, err := p.tool(ctx, run)
	if e, ok := errors.AsType[*toolError](err); ok {
		return fmt.Errorf("%s (%s ended with %v)", out.reason(), e.name, e.exit)
	}
	return err
}

func (p *Postgres) ownInit(ctx context.Context, env, args []string, out *initOutput) error {
	err := initdb.Run(ctx, initdb.Options{
		DataDir: p.opt.DataDir, BinDir: p.opt.BinDir, Env: env, Args: args, User: p.opt.OSUser, Start: p.opt.Children.Start,
		Stdout: &capture{also: p.opt.Stdout, line: out.stdout}, Stderr: &capture{also: p.opt.Stderr, line: out.stderr},
	})
	if e, ok := errors.AsType[*initdb.Failed](err); ok {
		return fmt.Errorf("%s (%v)", cmp.Or(out.reason(), e.What), e.Exit)
	}
	return err
}

// initOutput reads the output of the image's scripts to find out why they failed. The official ones print hints of
// initdb before or after the error.
type initOutput struct {
	mu     sync.Mutex
	script string   // the user's script that was started last
	lines  []string // of stderr
	from   int      // the first line since that script was started
}

const (
	initLinesMax = 100
	reasonLines  = 3
)

var (
	scriptLine = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`: (?:running|sourcing) (/docker-entrypoint-initdb\.d/\S+)`)
	})
	noiseLine = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[\s^]*$|^initdb: (warning|hint): |^psql:\S+ (NOTICE|WARNING): `)
	})
	errorLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)\b(error|fatal)\b`) })
)

func (o *initOutput) stdout(line string) {
	if m := scriptLine().FindStringSubmatch(line); m != nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.script, o.from = m[1], len(o.lines)
	}
}

func (o *initOutput) stderr(line string) {
	if noiseLine().MatchString(line) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.lines = append(o.lines, strings.TrimSpace(line)); len(o.lines) > initLinesMax {
		o.lines, o.from = o.lines[1:], max(0, o.from-1)
	}
}

// reason names the script and the first lines of its error; without an error, the last lines.
func (o *initOutput) reason() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := o.lines[o.from:]
	if len(all) == 0 { // stdout and stderr are read at the same time, so the error may have come before the name of the script
		all = o.lines
	}
	said := all[max(0, len(all)-reasonLines):]
	if i := slices.IndexFunc(all, errorLine().MatchString); i >= 0 {
		said = all[i:min(len(all), i+reasonLines)]
	}
	text := strings.Join(said, "; ")
	if o.script != "" && !strings.Contains(text, o.script) {
		text = strings.TrimSuffix(o.script+": "+text, ": ")
	}
	return text
}

// sourcedInit does the same as docker-ensure-initdb.sh, for images without that script. The path of the entrypoint is
// an argument and not $0, because some entrypoints check $0 to find out whether they were called directly.
const sourcedInit = `set -Eeo pipefail; entrypoint="$1"; shift; source "$entrypoint"
docker_setup_env
docker_create_db_directories
[ -z "$DATABASE_ALREADY_EXISTS" ] || exit 0
docker_verify_minimum_env
ls /docker-entrypoint-initdb.d/ > /dev/null
docker_init_database_dir
pg_setup_hba_conf "$@"
export PGPASSWORD="${PGPASSWORD:-$POSTGRES_PASSWORD}"
docker_temp_server_start "$@"
docker_setup_db
docker_process_init_files /docker-entrypoint-initdb.d/*
docker_temp_server_stop`

// smallSegments are for new clusters. A promotion copies a whole segment of WAL, and a standby takes the new timeline from the start of
// its segment. With small segments alone initdb would also make the limits smaller, and with them the time between checkpoints.
const smallSegments = "--wal-segsize=4 -c max_wal_size=1GB -c min_wal_size=80MB "

// initArgs are the arguments for initdb: ours, unless the user says otherwise, and then his.
func (p *Postgres) initArgs() string {
	args := ""
	for _, kv := range p.opt.Env {
		if v, ok := strings.CutPrefix(kv, "POSTGRES_INITDB_ARGS="); ok {
			args = v
		}
	}
	ours := ""
	if p.image >= 16 && !strings.Contains(args, "--wal-") { // initdb of 15 knows no -c
		ours = smallSegments
	}
	if !strings.Contains(args, "data-checksums") && !slices.Contains(strings.Fields(args), "-k") {
		ours += "--data-checksums "
	}
	return strings.TrimSpace(ours + args)
}

const preparedToken = "pgquorum_prepared"

// Prepare creates our local role in a data directory, which is new or was taken over, and clears it of what another cluster has left
// there. Postgres must be down. If it was not shut down properly, it recovers on the way.
func (p *Postgres) Prepare(ctx context.Context) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.prepare(ctx); err != nil {
		return fmt.Errorf("prepare data directory: %w", err)
	}
	return nil
}

func (p *Postgres) prepare(ctx context.Context) error {
	if exists(p.dataFile("standby.signal")) || exists(p.dataFile("recovery.signal")) {
		return errors.New("it belongs to a standby: promote it, or take the primary's")
	}
	did, err := hacleanup.Clear(p.opt.DataDir)
	for _, what := range did {
		p.opt.Log.Warn("data of another cluster", "changed", what)
	}
	if err != nil {
		return fmt.Errorf("clear it of what another cluster has left: %w", err)
	}
	out, err := p.single(ctx, p.localRole())
	if err != nil {
		return err
	}
	if !strings.Contains(out, preparedToken+"_1") {
		return fmt.Errorf("role %s was not made: %s", conf.LocalRole, lastLines(out))
	}
	if err := os.Remove(p.dataFile(startNote)); err != nil && !errors.Is(err, fs.ErrNotExist) { // from here on the data are the cluster's
		return err
	}
	return nil
}

// localRole are the statements that create our local role. It always has a password. Where the OS user has a name,
// that is not needed, but on another node or after the next start he may have none (docker run --user 1234).
//
// Old data may have a role with one of our names that no superuser has made. Its members and its functions would get our rights, so it is renamed.
func (p *Postgres) localRole() string {
	role := conf.LocalRole
	return "DO $$ DECLARE r name; BEGIN FOR r IN SELECT rolname FROM pg_roles WHERE NOT rolsuper AND (rolname = '" + role + "' OR rolname = " +
		conf.SQLText(p.opt.ReplUser) + " AND NOT rolreplication) LOOP " +
		"EXECUTE format('ALTER ROLE %I RENAME TO %I', r, left(r, 50) || '_old_' || left(gen_random_uuid()::text, 8)); END LOOP; END $$\n" +
		"DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = '" + role + "') THEN CREATE ROLE " + role + "; END IF; END $$\n" +
		"ALTER ROLE " + role + localAttributes + conf.SQLText(verifier(p.creds().Local)) + "\n" +
		"ALTER ROLE " + role + " RESET ALL\n" +
		"SELECT '" + preparedToken + "_' || count(*) FROM pg_catalog.pg_roles WHERE rolname = '" + role + "' AND rolsuper AND rolcanlogin\n"
}

// single runs statements, one per line, in single-user mode. Postgres recovers from a crash first. All WAL is kept,
// because a rewind may need segments that the checkpoint would recycle (E11). The settings, as name=value, count before all others.
func (p *Postgres) single(ctx context.Context, input string, settings ...string) (string, error) {
	return p.singleAnywhere(ctx, input, settings...)
}

func (p *Postgres) singleIn(ctx context.Context, db, input string, settings ...string) (string, error) {
	if p.Running() {
		return "", errors.New("run a single-user server: postgres is running")
	}
	if err := p.alone(); err != nil {
		return "", err
	}
	if err := durable.Remove(p.dataFile("postmaster.pid")); err != nil {
		return "", err
	}
	if _, err := p.stripAutoFile(); err != nil {
		return "", err
	}
	if err := p.writeAll(StartSpec{Settings: Nobody(), GateClosed: true, KeepWAL: true}); err != nil {
		return "", err
	}
	args := append([]string{"--single"}, p.args.Keep...)
	args = append(args, p.fileArgs()...)
	// Nobody would ever acknowledge, and the program to load may need a postmaster.
	args = append(args, "-c", "synchronous_commit=local", "-c", "wal_keep_size="+keepAllWAL, "-c", "log_min_messages=warning", "-c", "logging_collector=off",
		"-c", "log_destination=stderr", "-c", "log_statement=none", "-c", "log_min_error_statement=panic",
		"-c", "exit_on_error=on")
	for _, s := range settings {
		args = append(args, "-c", s)
	}
	args = append(args, "--", db) // a name may begin with a minus: -r would write into any file
	if input != "" {
		input = firstInSingle + input
	}
	return p.tool(ctx, toolSpec{name: "postgres", args: args, env: p.named(), input: input})
}

// firstInSingle sets what our statements rely on, whatever the configuration says.
const firstInSingle = "SET search_path = pg_catalog, pg_temp\nSET ROLE NONE\nSET default_transaction_read_only = off\nSET synchronous_commit = local\n"

// capture keeps the end of what a program writes.
type capture struct {
	max  int
	also io.Writer
	line func(string)

	mu   sync.Mutex
	kept []byte
	part []byte
}

func (c *capture) Write(b []byte) (int, error) {
	if c.also != nil {
		_, _ = c.also.Write(b) // a full console must not end the program
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = append(c.kept, b...)
	if over := len(c.kept) - c.max; over > 0 {
		c.kept = append(c.kept[:0], c.kept[over:]...)
	}
	if c.line == nil {
		return len(b), nil
	}
	c.part = append(c.part, b...)
	for {
		i := bytes.IndexAny(c.part, "\r\n")
		if i < 0 {
			return len(b), nil
		}
		c.line(string(c.part[:i]))
		c.part = c.part[i+1:]
	}
}

func (c *capture) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return string(c.kept)
}
