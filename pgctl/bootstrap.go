// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/libpq"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/initdb"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A cluster begins with one node's data, which the others clone. Init creates it as the official postgres image would
// at its first start, with the POSTGRES_* variables and the scripts in /docker-entrypoint-initdb.d. Prepare then makes
// that data, or a single server's that the cluster adopts, fit for pgquorum: it adds the local role, the superuser as
// which all of pgquorum's sessions log in. That takes single-user mode, since no login of ours is possible before.

// Init creates a new data directory, with the image's scripts if it has the official ones, so that a derived image does
// everything it does at a first start. Only the initial primary calls it. On failure its processes are killed, but its
// files stay for diagnosis until the next Init.
func (p *Postgres) Init(ctx context.Context) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.initDataDir(ctx); err != nil {
		return fmt.Errorf("initialise data directory: %w", err)
	}
	return nil
}

func (p *Postgres) initDataDir(ctx context.Context) error {
	// Until EndInit the directory counts as unfinished, so that no crash leaves half initialized data that gets
	// started.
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
		return errors.Join(err, p.cleanUpFailedInit(ctx))
	}
	return p.dir.EndInit(c.SystemID)
}

// killedLimit is how long killed processes may take to exit.
const killedLimit = 10 * time.Second

// cleanUpFailedInit kills what the scripts of a failed initialisation left running, such as their temporary server. It
// ignores the cancellation of ctx, which may be what made them fail.
func (p *Postgres) cleanUpFailedInit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), killedLimit)
	defer cancel()
	if err := errors.Join(p.opt.Children.KillAll(), p.opt.Children.Gone(ctx)); err != nil {
		return err
	}
	return p.dir.FailInit()
}

// runInit creates the database with the functions of the image's entrypoint if that is the official one, else with the
// image's script for that, else with our own code. The official script comes second because it sets -u, which the
// entrypoint does not: init scripts that it sources would fail on unset variables.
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
	run := toolSpec{env: env, tee: true, stdout: out.stdout, stderr: out.stderr}
	server := slices.Concat(p.opt.ServerArgs, conf.InitArgs(p.config.UserSettings()))
	if p.config.UserSettings()["data_directory"] != "" {
		server = append(server, "-c", "data_directory="+p.opt.DataDir)
	}
	args := append([]string{"postgres"}, server...)
	// ours means that no official entrypoint was found, whose functions could be used.
	script, ours := initdb.FindEntrypoint(p.opt.Entrypoint, env)
	ensure, err := proc.Lookup(p.opt.EnsureInit, env)
	if ours && err == nil { // PGQUORUM_ENTRYPOINT may name a wrapper
		script, ours = initdb.FindEntrypoint(filepath.Join(filepath.Dir(ensure), officialEntrypoint), env)
	}
	switch {
	case !ours:
		run.name, run.searchPath, run.args = "bash", true, append([]string{"-c", sourcedInit, "init", script}, args...)
	case err == nil:
		script, run.name, run.args = ensure, ensure, args
	default:
		if script != "" {
			p.opt.Log.Info("the image's entrypoint is not derived from the official one, and is not used", "path", script)
		}
		return p.runBuiltinInit(ctx, env, server, &out)
	}
	_, err = p.runTool(ctx, run)
	if e, ok := errors.AsType[*toolError](err); ok {
		return fmt.Errorf("%s (%s failed: %v)", out.reason(), filepath.Base(script), e.exit)
	}
	return err
}

const officialEntrypoint = "docker-entrypoint.sh"

func (p *Postgres) runBuiltinInit(ctx context.Context, env, args []string, out *initOutput) error {
	err := initdb.Run(ctx, initdb.Options{
		DataDir: p.opt.DataDir, BinDir: p.opt.BinDir, Major: p.imageMajor, Env: env, Args: args, User: p.opt.OSUser, Start: p.opt.Children.Start,
		Stdout: &outputBuffer{tee: p.opt.Stdout, line: out.stdout}, Stderr: &outputBuffer{tee: p.opt.Stderr, line: out.stderr},
	})
	if e, ok := errors.AsType[*initdb.ExitError](err); ok {
		return fmt.Errorf("%s (%v)", cmp.Or(out.reason(), e.What), e.Exit)
	}
	return err
}

// sourcedInit does what the entrypoint does at a first start. The path of the entrypoint is an argument and not $0,
// because some entrypoints check $0 to find out whether they were called directly.
const sourcedInit = `set -Eeo pipefail; entrypoint="$1"; shift; source "$entrypoint"
docker_setup_env
docker_create_db_directories
[ -z "$DATABASE_ALREADY_EXISTS" ] || exit 0
docker_verify_minimum_env
if declare -F docker_error_old_databases > /dev/null; then docker_error_old_databases; fi
ls /docker-entrypoint-initdb.d/ > /dev/null
docker_init_database_dir
pg_setup_hba_conf "$@"
export PGPASSWORD="${PGPASSWORD:-$POSTGRES_PASSWORD}"
docker_temp_server_start "$@"
docker_setup_db
docker_process_init_files /docker-entrypoint-initdb.d/*
docker_temp_server_stop`

// smallSegments are the initdb options for new clusters. A promotion copies a whole WAL segment, and a standby streams
// the new timeline from the start of its segment. With --wal-segsize alone, initdb would also lower the WAL size
// limits, and so the time between checkpoints.
const smallSegments = "--wal-segsize=4 -c max_wal_size=1GB -c min_wal_size=80MB "

// initArgs are the arguments for initdb: our defaults, unless the user overrides them, and then the user's.
func (p *Postgres) initArgs() string {
	args := ""
	for _, kv := range p.opt.Env {
		if v, ok := strings.CutPrefix(kv, "POSTGRES_INITDB_ARGS="); ok {
			args = v
		}
	}
	ours := ""
	if pgmajors.InitdbSettings.In(p.imageMajor) && !strings.Contains(args, "--wal-") {
		ours = smallSegments
	}
	if !strings.Contains(args, "data-checksums") && !slices.Contains(strings.Fields(args), "-k") {
		ours += "--data-checksums "
	}
	return strings.TrimSpace(ours + args)
}

// initOutput reads the output of the image's scripts to find out why they failed. The official ones print hints of
// initdb before or after the error.
type initOutput struct {
	mu     sync.Mutex
	script string   // the user's script that was started last
	lines  []string // of stderr
	from   int      // the first line since that script was started
}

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
	o.lines = append(o.lines, strings.TrimSpace(line))
	if len(o.lines) > initLinesMax {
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
	excerpt := all[max(0, len(all)-reasonLines):]
	if i := slices.IndexFunc(all, errorLine().MatchString); i >= 0 {
		excerpt = all[i:min(len(all), i+reasonLines)]
	}
	text := strings.Join(excerpt, "; ")
	if o.script != "" && !strings.Contains(text, o.script) {
		text = strings.TrimSuffix(o.script+": "+text, ": ")
	}
	return text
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

// preparedToken and a count are printed by the last statement of localRoleSQL, as proof that the role is there.
const preparedToken = "pgquorum_prepared"

// Prepare creates our local role in a new or adopted data directory, and removes what another cluster manager has left
// there. Postgres must be down. Crash recovery runs first if it is needed.
func (p *Postgres) Prepare(ctx context.Context) error {
	p.lifecycleMu.Lock()
	defer p.lifecycleMu.Unlock()
	if err := p.prepare(ctx); err != nil {
		return fmt.Errorf("prepare data directory: %w", err)
	}
	return nil
}

func (p *Postgres) prepare(ctx context.Context) error {
	if fsinfo.HasEntry(p.dataFile("standby.signal")) || fsinfo.HasEntry(p.dataFile("recovery.signal")) {
		return errors.New("it belongs to a standby: promote it, or take the primary's")
	}
	if err := p.clearLeftovers(); err != nil {
		return err
	}
	out, err := p.runSingleUser(ctx, p.localRoleSQL())
	if err != nil {
		return err
	}
	if !strings.Contains(out, preparedToken+"_1") {
		return fmt.Errorf("role %s was not created: %s", conf.LocalRole, lastLines(out))
	}
	if err := os.Remove(p.dataFile(postmasterOpts)); err != nil && !errors.Is(err, fs.ErrNotExist) { // from here on the data belongs to this cluster
		return err
	}
	return p.returnRole() // our sessions need no other superuser in place of the local role any more
}

// localRoleSQL creates our local role. It always has a password: peer authentication needs an OS user name, and on
// another node or after a restart there may be none (docker run --user 1234).
//
// Adopted data may have a role with one of our names that no superuser created. Its members and functions would get our
// privileges, so it is renamed.
func (p *Postgres) localRoleSQL() string {
	role := conf.LocalRole
	return "DO $$ DECLARE r name; BEGIN FOR r IN SELECT rolname FROM pg_roles WHERE NOT rolsuper AND (rolname = '" + role + "' OR rolname = " +
		conf.QuoteLiteral(p.opt.ReplUser) + " AND NOT rolreplication) LOOP " +
		"EXECUTE format('ALTER ROLE %I RENAME TO %I', r, left(r, 50) || '_old_' || left(gen_random_uuid()::text, 8)); END LOOP; END $$\n" +
		"DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = '" + role + "') THEN CREATE ROLE " + role + "; END IF; END $$\n" +
		"ALTER ROLE " + role + localAttributes + conf.QuoteLiteral(scramVerifier(p.creds().Local)) + "\n" +
		"ALTER ROLE " + role + " RESET ALL\n" +
		"SELECT '" + preparedToken + "_' || count(*) FROM pg_catalog.pg_roles WHERE rolname = '" + role + "' AND rolsuper AND rolcanlogin\n"
}
