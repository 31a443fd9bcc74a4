// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

var secret = []string{"-e", "POSTGRES_PASSWORD=s3cret"}

// Scenes returns all scenes.
func Scenes() []Scene {
	return []Scene{image, commands, refusals, firstStart, names, trust, signalled, brokenData, initOnly, volumes, failingInitFiles, stopDuringInit, fewPrivileges}
}

var image = Scene{Name: "the image", Root: true, Paths: true, Rows: []Row{
	{"what the image declares", "StopSignal: SIGINT", func(ctx context.Context, s *Side) (string, error) {
		res, err := docker.Command(ctx, "image", "inspect", "-f", `{{with .Config}}Entrypoint: {{json .Entrypoint}}
Cmd: {{json .Cmd}}
User: {{json .User}}
WorkingDir: {{json .WorkingDir}}
StopSignal: {{.StopSignal}}
Healthcheck: {{json .Healthcheck}}
{{range $port, $_ := .ExposedPorts}}Port: {{$port}}
{{end}}{{range .Env}}Env: {{.}}
{{end}}{{range $path, $_ := .Volumes}}Volume: {{$path}}
{{end}}{{end}}`, s.Image.Name)
		return res.Stdout, err
	}},
	{"every file, with its mode, owner and size", "-rwxr-xr-x 0:0 ", runToExit(container{flags: []string{"--entrypoint", "bash"}, args: []string{"-c", `export LC_ALL=C
{ find / -xdev -type f -exec stat -c '%A %u:%g %s %n' {} + ; find / -xdev ! -type f -exec stat -c '%A %u:%g %N' {} + ; } |
	grep -vE " '?/(proc|sys|dev|etc/(hostname|hosts|resolv.conf|mtab)|var/lib/postgresql/.*)\b" | sort -k 4`}})},
	{"the time zone is UTC", "UTC", runToExit(container{flags: []string{"--entrypoint", "date"}, args: []string{"+%Z"}})},
}}

var commands = Scene{Name: "commands", Rows: []Row{
	{"a command of your own runs as the container's user, and nothing is added to its output", "code 7", runToExit(container{args: []string{"sh", "-c", "id; env | sort; echo complaint >&2; exit 7"}})},
	{"a terminal is handed on", "tty", runToExit(container{flags: []string{"-t"}, args: []string{"sh", "-c", "test -t 0 && test -t 1 && echo tty; stty size"}})},
	{"a command that lasts", "it lasts", startUntilLine(container{args: []string{"sh", "-c", "echo it lasts; exec sleep 600"}}, "it lasts")},
	{"a command that is not there", "code 127", execEntrypoint(nil, "no-such-command")},
	{"postgres --version needs no password and makes no database", "postgres (PostgreSQL)", execEntrypoint(nil, "postgres", "--version")},
	{"-V alone is an argument for postgres", "postgres (PostgreSQL)", execEntrypoint(nil, "-V")},
	{"--help", "Usage:", execEntrypoint(nil, "--help")},
	{"-? after other arguments", "Usage:", execEntrypoint(nil, "postgres", "-?")},
	{"--describe-config", "work_mem", execEntrypoint(nil, "--describe-config")},
	{"postgres by its path is a command of your own", "execution of the PostgreSQL server is not permitted", byPath},
	{"other images use the functions of docker-entrypoint.sh", "docker_temp_server_start", execEntrypoint(nil, "bash", "-c", "source docker-entrypoint.sh; declare -F")},
	{"no command at all, as in a Dockerfile that sets ENTRYPOINT only", "code 0", execEntrypoint(nil)},
}}

// byPath has the image's entrypoint run postgres by its path, which is not the same in all images.
func byPath(ctx context.Context, s *Side) (string, error) {
	return s.exec(ctx, slices.Concat([]string{s.c.ID, "bash", "-c", `mkdir -p "$PGDATA"; "$@" "$(command -v postgres)"`, "bash"}, s.Image.Entrypoint))
}

var refusals = Scene{Name: "first starts that are refused", Rows: []Row{
	{"no password", "Error: Database is uninitialized and superuser password is not specified.", runToExit(container{})},
	{"a container in which to try more of them", "it lasts", startUntilLine(container{args: []string{"sh", "-c", "echo it lasts; exec sleep 600"}}, "it lasts")},
	{"no password, and a setting", "code 1", execEntrypoint(nil, "-c", "work_mem=7MB")},
	{"an empty password", "superuser password is not specified", execEntrypoint([]string{"-e", "POSTGRES_PASSWORD="}, "postgres")},
	{"a password and a file with one", "error: both POSTGRES_PASSWORD and POSTGRES_PASSWORD_FILE are set (but are exclusive)",
		execEntrypoint([]string{"-e", "POSTGRES_PASSWORD=x", "-e", "POSTGRES_PASSWORD_FILE=/etc/hostname"}, "postgres")},
	{"a file with the password that is not there", "No such file or directory", execEntrypoint([]string{"-e", "POSTGRES_PASSWORD_FILE=/run/none"}, "postgres")},
	{"postgres -C asks for a value, and needs a database", "code 1", execEntrypoint(nil, "-C", "max_connections")},
	{"init files that the server's user may not see", "code 2", withFiles([]file{{initdb, 0o700, ""}}, execEntrypoint(secret, "postgres"))},
	{"files in the data directory, but no database", "exists but is not empty",
		withFiles([]file{{initdb, 0o755, ""}, {"$PGDATA/lost+found/x", 0o600, "x"}}, execEntrypoint(secret, "postgres"))},
	{"a database in the layout of older images", "code 1 or code 2", withFiles([]file{{"/var/lib/postgresql/data/PG_VERSION", 0o644, "12\n"}}, execEntrypoint(secret, "postgres"))},
}}

const initdb = "/docker-entrypoint-initdb.d/"

// initFiles are init files of each kind. They write their observations to /tmp.
var initFiles = []file{
	{initdb + "01-sourced.sh", 0o644, `docker_process_sql -c "create table seen (n serial, what text)"
"${psql[@]}" -c "insert into seen (what) values ('sourced')"
export EXPORTED=yes
hidden=yes
{ echo "$0 $*"; echo "$-"; id; pwd; umask; env | grep -v '^_=' | sort; } >/tmp/sourced
for z in gzip:gz xz:xz zstd:zst; do
	echo "insert into seen (what) values ('${z#*:}');" | ${z%:*} -c >` + initdb + `compressed.sql.${z#*:}
done
`},
	{initdb + "02-run.sh", 0o755, `#!/bin/bash
psql -U "$POSTGRES_USER" -c "insert into seen (what) values ('run, ${EXPORTED-} ${hidden-}')"
{ echo "$0 $*"; id; pwd; umask; env | grep -v '^_=' | sort; } >/tmp/run
{ psql -U "$POSTGRES_USER" -Atc "select name, setting, source from pg_settings where source not in ('default', 'configuration file') order by 1"
pg_isready -U postgres; pg_isready -U postgres -h 127.0.0.1 || :; } >/tmp/temporary
`},
	{initdb + "03-bare.sh", 0o755, "echo \"no first line, run by $0\"\n"},
	{initdb + "10.sql", 0o644, "insert into seen (what) values ('10');\n\\! pwd\n"},
	{initdb + "2.sql", 0o644, "insert into seen (what) values ('2');\n"},
	{initdb + "_a.sql", 0o644, "insert into seen (what) values ('_a');\n"},
	{initdb + "a.sql", 0o644, "insert into seen (what) values ('a');\n"},
	{initdb + "B.sql", 0o644, "insert into seen (what) values ('B');\n"},
	{initdb + "compressed.sql.gz", 0o666, ""},
	{initdb + "compressed.sql.xz", 0o666, ""},
	{initdb + "compressed.sql.zst", 0o666, ""},
	{initdb + "dir/never.sql", 0o644, "never\n"},
	{initdb + "notes.txt", 0o644, "never\n"},
	{initdb + "UPPER.SQL", 0o644, "never\n"},
}

// harmlessSignals are the signals that Postgres ignores or uses internally.
var harmlessSignals = strings.Fields("USR1 USR2 PIPE ALRM VTALRM PROF WINCH CONT URG IO PWR CHLD TSTP TTIN TTOU XCPU XFSZ STKFLT ABRT TRAP SYS ILL FPE BUS SEGV")

var firstStart = Scene{Name: "a first start", Rows: []Row{
	{"a first start with init files and a setting", "it serves", startServer(container{flags: secret, args: []string{"-c", "work_mem=7MB"}, files: initFiles})},
	{"what it prints, and on which stream", "PostgreSQL init process complete; ready for start up.", log},
	{"the kinds of init files, and their order", "sourced", runScript(`sql -c 'select what from seen order by n'`)},
	{"what a sourced init file finds", "EXPORTED=yes", runScript("cat /tmp/sourced")},
	{"what an init file that is run finds", "PGPASSWORD=s3cret", runScript("cat /tmp/run")},
	{"the server of the init files: no network, but your settings", "work_mem|7168|command line", runScript("cat /tmp/temporary")},
	{"users, databases, and how they sort", "postgres|t", runScript(`sql -c 'select rolname, rolsuper from pg_roles order by 1' \
	-c "select datname, pg_encoding_to_char(encoding), datcollate, datctype, datlocprovider from pg_database order by 1" \
	-c 'select * from pg_extension' -c 'show data_checksums'`)},
	{"pg_hba.conf", "host all all all scram-sha-256", runScript(`cat "$PGDATA/pg_hba.conf"`)},
	{"settings, and where they come from", "listen_addresses|*|configuration file", runScript(`sql -c "select name, setting, source, sourcefile, sourceline
	from pg_settings where source <> 'default' and name <> 'external_pid_file' order by 1"`)},
	{"owners and modes", "drwx------ 999 $PGDATA\n", runScript(`stat -c '%A %u %n' "$PGDATA"; stat -c '%A %u:%g %n' "$PGDATA"/* /var/run/postgresql /var/run/postgresql/.s*
case "$PGDATA" in */docker) stat -c '%g' "$PGDATA"; stat -c '%A %u:%g' "$PGDATA/.." ;; esac`)},
	{"the server's process: user, groups, capabilities, signals, directory", "Uid:\t999", runScript(`
grep -E '^(Name|Umask|Uid|Gid|Groups|Cap|NoNewPrivs|Seccomp:|SigBlk|SigIgn|SigCgt|CoreDumping)' /proc/$server/status
readlink /proc/$server/cwd /proc/$server/exe; tr '\0' ' ' </proc/$server/cmdline; cat /proc/$server/oom_score_adj /proc/$server/limits`)},
	{"the files that the server has open, by kind", "pipe", runScript(`for f in /proc/$server/fd/*; do readlink "$f" | sed 's/[0-9][0-9]*/N/g'; done | sort`)},
	{"the server's environment", "PG_MAJOR=", runScript(`tr '\0' '\n' </proc/$server/environ | sort`)},
	{"the processes of the container, with their users", "postgres 999", runScript(`for p in /proc/[0-9]*; do
	[ "${p#/proc/}" = $$ ] || awk -v me=$$ '/^Name:/ {n = $2} /^PPid:/ {p = $2} /^Uid:/ {if (p != me) print n == "pgquorum" ? n : n " " $2}' $p/status 2>/dev/null
done | sort`)},
	{"passwords: none through the socket and from inside, one over the network", "password authentication failed", runScript(`me=$(hostname -i)
for host in /var/run/postgresql 127.0.0.1 $me; do PGPASSWORD=wrong sql -h "$host" -c "select 'in'"; done 2>&1
PGPASSWORD=s3cret sql -h "$me" -c "select 'in'"
PGPASSWORD=s3cret psql "host=$me user=postgres dbname=postgres replication=database" -c 'IDENTIFY_SYSTEM' 2>&1`)},
	{"JIT", "t\n", runScript("sql -c 'set jit = on' -c 'select pg_jit_available()'")},
	{"docker-ensure-initdb.sh when there is a database", "note: database already initialized", runScript("docker-ensure-initdb.sh")},
	{"docker-enforce-initdb.sh when there is a database", "code 1", runScript("docker-enforce-initdb.sh")},
	{"SIGHUP: the server reads its files again", "received", sendSignals("received SIGHUP, reloading configuration files", "HUP")},
	{"other signals to process 1 do no harm", ready, sendSignals(ready, harmlessSignals...)},
	{"the server after them", "1", runScript("sql -c 'select 1'")},
	{"docker stop", "code 0", dockerStop(20 * time.Second)},
	{"a second start", "it serves", restart()},
	{"the init files do not run again", "10", runScript("sql -c 'select count(*) from seen'")},
	{"docker stop, once more", "code 0", dockerStop(20 * time.Second)},
	{"what it has printed in the end", "PostgreSQL Database directory appears to contain a database; Skipping initialization", log},
	{"postgres -C with a database", "\n100\n", runToExit(container{inheritVolumes: true, args: []string{"postgres", "-C", "max_connections"}})},
	{"a later start without a password, and with other names", "it serves", startServer(container{inheritVolumes: true, flags: []string{"-e", "POSTGRES_USER=other", "-e", "POSTGRES_DB=more"}})},
	{"they change nothing", "postgres\n", runScript(`sql -U postgres -c "select rolname from pg_roles where rolsuper" -c 'select datname from pg_database order by 1'`)},
}}

var names = Scene{Name: "names and places", Rows: []Row{
	{"names with spaces, secrets in files, another place for the data and the WAL, arguments in quotes", "it serves", startServer(container{
		flags: []string{
			"-e", "POSTGRES_PASSWORD_FILE=/run/password", "-e", "POSTGRES_USER=a user", "-e", "POSTGRES_DB=a database",
			"-e", "PGDATA=/data/sub", "-v", "/data", "-e", "POSTGRES_INITDB_WALDIR=/wal/sub", "-v", "/wal",
			"-e", `POSTGRES_INITDB_ARGS=--locale='C' --lc-messages="C" --data-checksums`, "-e", "PGPORT=5433",
		},
		args: []string{"-c", "password_encryption=md5"}, files: []file{{"/run/password", 0o400, "a pass word\n\n"}},
	})},
	{"what it prints with them", "CREATE DATABASE", log},
	{"who is superuser, and which databases there are", "a user|t", runScript(`sql -c "select rolname, rolsuper from pg_roles where rolname !~ '^pg_' order by 1" \
	-c 'select datname, datcollate from pg_database order by 1' -c 'show port' -c 'show data_checksums'`)},
	{"the password without the ends of lines in its file", "in\n", runScript(`PGPASSWORD='a pass word' sql -h "$(hostname -i)" -d 'a database' -c "select 'in'"`)},
	{"pg_hba.conf follows password_encryption", "host all all all md5", runScript(`tail -n 2 "$PGDATA/pg_hba.conf"`)},
	{"where the data and the WAL are", "-> '/wal/sub'", runScript(`stat -c '%A %u:%g %N' /data /data/sub /data/sub/pg_wal /wal /wal/sub`)},
	{"the server's environment with them", "PGPORT=5433", runScript(`tr '\0' '\n' </proc/$server/environ | sort`)},
}}

var trust = Scene{Name: "without a password", Rows: []Row{
	{"POSTGRES_HOST_AUTH_METHOD=trust, another LANG, a stray PGHOST, a read-only root file system", "it serves", startServer(container{flags: []string{
		"--read-only", "--tmpfs", "/tmp", "--tmpfs", "/var/run/postgresql",
		"-e", "POSTGRES_HOST_AUTH_METHOD=trust", "-e", "LANG=C", "-e", "PGHOST=nowhere.invalid",
	}})},
	{"the warning", `WARNING: POSTGRES_HOST_AUTH_METHOD has been set to "trust".`, log},
	{"pg_hba.conf with trust", "# warning trust is enabled for all connections", runScript(`tail -n 4 "$PGDATA/pg_hba.conf"`)},
	{"LANG decides how texts are stored", "SQL_ASCII", runScript("PGHOST= sql -c 'show server_encoding' -c 'show lc_messages'")},
}}

var signalled = Scene{Name: "the end of a server", Root: true, Rows: []Row{
	{"--auth-local in POSTGRES_INITDB_ARGS", "it serves", startServer(container{flags: append([]string{"-e", "POSTGRES_INITDB_ARGS=--auth-local=scram-sha-256"}, secret...)})},
	{"the socket asks for the password then", "code 2", runScript(`sql -w -c 'select 1'`)},
	{"a client is connected", "it is there", openSession},
	{"SIGTERM waits for clients", "received", sendSignals("received smart shutdown request", "TERM")},
	{"nobody else is let in meanwhile", "the database system is shutting down", runScript(`PGPASSWORD=s3cret sql -c 'select 1'`)},
	{"SIGINT does not wait", "code 0", signalAndWait("INT")},
	{"a start after it", "it serves", restart()},
	{"SIGQUIT ends all at once", "code 0", signalAndWait("QUIT")},
	{"a start that recovers", "it serves", restart()},
	{"SIGKILL", "code 137", signalAndWait("KILL")},
	{"a start after a crash", "it serves", restart()},
	{"what all that prints", "database system was not properly shut down; automatic recovery in progress", log},
	{"an orphan that ends with code 3", "all sessions ended", runScript(`export PGPASSWORD=s3cret
checkpointer="select pid from pg_stat_activity where backend_type = 'checkpointer'"
before=$(sql -c "$checkpointer")
(setsid sh -c 'echo $$ >/tmp/orphan; exit 3' &)
until [ -s /tmp/orphan ] && ! [ -e "/proc/$(cat /tmp/orphan)" ]; do sleep 0.02; done
until after=$(sql -c "$checkpointer" 2>/dev/null); do sleep 0.02; done
if [ "$before" = "$after" ]; then echo nothing happened; else echo all sessions ended, and the database recovered; fi`)},
}}

var brokenData = Scene{Name: "broken data", Root: true, Rows: []Row{
	{"a setting that does not exist, at the first start", "code 1", startServer(container{flags: secret, args: []string{"-c", "no_such_setting=1"}})},
	{"a start without it", "it serves", startServer(container{inheritVolumes: true})},
	{"pg_control is gone, and the server is killed", "gone", runScript(`rm "$PGDATA/global/pg_control" && echo gone`)},
	{"SIGKILL to a server without pg_control", "code 137", signalAndWait("KILL")},
	{"a start without pg_control", "code 2", restart()},
	{"a line in postgresql.auto.conf that is none", "code 1", restart(file{"$PGDATA/postgresql.auto.conf", 0o666, "what is this\n"})},
	{"data of another major version", "code 1", restart(file{"$PGDATA/PG_VERSION", 0o666, "12\n"}, file{"$PGDATA/postgresql.auto.conf", 0o666, ""})},
}}

// legacyPGDATA is where the images up to 17 have their data.
var legacyPGDATA = []string{"-e", "PGDATA=/var/lib/postgresql/data"}

var initOnly = Scene{Name: "docker-ensure-initdb.sh, old data, and a volume for two", Paths: true, Rows: []Row{
	{"docker-ensure-initdb.sh makes a database and ends", "code 0", runToExit(container{flags: slices.Concat(legacyPGDATA, secret), args: []string{"docker-ensure-initdb.sh"}})},
	{"data of this major version where older images have them", "", sequence(startServer(container{inheritVolumes: true, flags: secret}), dockerStop(20*time.Second))},
	{"the same data, and PGDATA says where they are", "it serves", startServer(container{inheritVolumes: true, flags: legacyPGDATA})},
	{"a second container on the same volume", ready, startUntilLine(container{inheritVolumes: true, flags: legacyPGDATA}, ready, "is in use by another container; waiting")},
}}

var volumes = Scene{Name: "named volumes", Root: true, Rows: []Row{
	{"a named volume at /var/lib/postgresql/data", "(unused mount/volume) or |kept|", reusesVolume("/var/lib/postgresql/data")},
	{"a named volume at /var/lib/postgresql", "it serves", reusesVolume("/var/lib/postgresql")},
}}

// reusesVolume creates a table on a named volume, and looks for it from the next container.
func reusesVolume(at string) step {
	o := container{flags: secret, volume: at}
	return func(ctx context.Context, s *Side) (string, error) {
		how, err := startServer(o)(ctx, s)
		if err != nil || s.ended {
			return how, err
		}
		return sequence(runScript("sql -c 'create table kept ()'"), dockerStop(20*time.Second), startServer(o), runScript("sql -c '\\dt kept'"))(ctx, s)
	}
}

var failingInitFiles = Scene{Name: "init files that fail", Rows: []Row{
	{"SQL with a mistake", "code 3", runToExit(container{flags: secret, files: []file{{initdb + "a.sql", 0o644, "create table before ();\nno sql;\n"}}})},
	{"the next start serves what there is", "it serves", restart()},
	{"the table that was made before the mistake", "before", runScript(`sql -c "select relname from pg_class where relname = 'before'"`)},
	{"a sourced file that ends the shell", "code 5", runToExit(container{flags: secret, files: []file{{initdb + "a.sh", 0o644, "exit 5\n"}}})},
	{"a method for pg_hba.conf that does not exist", "code 1", runToExit(container{flags: append([]string{"-e", "POSTGRES_HOST_AUTH_METHOD=none"}, secret...)})},
}}

var stopDuringInit = Scene{Name: "a stop during the first start", Root: true, Rows: []Row{
	{"a slow init file", "it is slow", startUntilLine(container{flags: secret, files: []file{{initdb + "slow.sh", 0o644, "echo it is slow\nsleep 60\n"}}}, "it is slow")},
	{"docker stop during the first start", "code 137", dockerStop(2 * time.Second)},
}}

var fewPrivileges = Scene{Name: "few rights", Root: true, Rows: []Row{
	{"a user without a name, on a new volume", "it serves or code 1", startServer(container{flags: slices.Concat([]string{"--user", "1234:1234"}, secret)})},
	{"no capabilities", "code 1", startServer(container{flags: append([]string{"--cap-drop", "ALL"}, secret...)})},
	{"five capabilities", "it serves", startServer(container{flags: slices.Concat([]string{"--security-opt", "no-new-privileges"}, minimalCaps, secret)})},
	{"docker stop with five capabilities", "code 0", dockerStop(10 * time.Second)},
}}

// minimalCaps are the capabilities that the official image needs when it starts as root.
var minimalCaps = []string{"--cap-drop", "ALL", "--cap-add", "CHOWN", "--cap-add", "DAC_READ_SEARCH", "--cap-add", "FOWNER", "--cap-add", "SETGID", "--cap-add", "SETUID"}
