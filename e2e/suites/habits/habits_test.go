// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	swap   = "swap"
	newTag = "new-tag"
)

// habits are what people do to a Compose project with a plain server. Each leaves it running.
var habits = map[string]func(*shop){
	swap:              (*shop).swap,
	"remove-override": (*shop).removeOverride,

	"restart":       keepingUnlogged("docker compose restart"),
	"recreate":      keepingUnlogged(recreate),
	"down-up":       keepingUnlogged("docker compose down", up),
	"kill":          (*shop).kill,
	"crash-backend": (*shop).crashBackend,
	"early-client":  (*shop).connectEarly,

	"dump-by-exec": func(s *shop) { s.dumpAndRestore(inDB + "/scripts/%s") },
	"dump-by-run":  (*shop).dumpByRun,
	"archive":      (*shop).archiveVolume,
	"put-back":     (*shop).putArchiveBack,
	"copy":         (*shop).copyProject,
	"chown":        (*shop).chownProject,

	"edit-rules":    (*shop).editRules,
	"mount-rules":   (*shop).mountRules,
	"edit-settings": (*shop).editSettings,
	"alter-system":  (*shop).alterSystem,

	newTag:          func(s *shop) { s.publish(); s.run(up) },
	"new-extension": (*shop).releaseExtension,
	"new-command":   (*shop).releaseCommand,
	"odd-name":      func(s *shop) { s.file.OddName = true; s.writeFile(); s.run(up) },
}

const (
	// recreate also takes from the plain twin what was only in its container.
	recreate      = up + " --force-recreate db"
	restartDB     = "docker compose restart db"
	killDB        = "docker compose kill db; " + exitCode
	exitCode      = "docker wait $(docker compose ps -aq db)"
	hasUnlogged   = "select count(*) > 0 from cache"
	overrideFile  = "compose.override.yml"
	deleteOrders  = "delete from orders where id > 3"
	ordersInShort = "select count(*), sum(id) from orders"
)

// swap types the manual's two commands. The server may be killed between them.
func (s *shop) swap() {
	if s.image.pasted {
		s.paste()
	} else {
		s.swapped.Sh(`docker run --rm --network none -v "$PWD:/out" ` + harness.Image() + " init --from compose.yml --service db --backup ./backups")
	}
	s.perhapsKill()
	s.hasOverride = true
	s.run(recreate)
}

func (s *shop) perhapsKill() {
	if pick(s.random, false, true) {
		s.t.Log("after a kill")
		s.expect(killDB, "137")
	}
}

// removeOverride goes back to the plain server after a kill, which leaves the node no time to tidy up, and swaps again.
func (s *shop) removeOverride() {
	s.expect(killDB, "137")
	s.setOverride(false, "mv "+overrideFile+" aside")
	s.run(up + " --force-recreate --remove-orphans db")
	s.awaitServer()
	s.swapped.Sh(inDB + "test ! -e /usr/local/bin/pgquorum -a ! -e /usr/local/sbin/pgquorum")
	s.judge()
	s.placeOrders()
	s.perhapsKill()
	s.setOverride(true, "mv aside "+overrideFile)
	s.run(recreate)
}

// setOverride runs a script that moves the override, or else pastes the other file.
func (s *shop) setOverride(inForce bool, move string) {
	s.hasOverride = inForce
	if s.image.pasted {
		s.writeFile()
		return
	}
	s.swapped.Sh(move)
}

// keepingUnlogged plays commands that shut the server down cleanly.
func keepingUnlogged(lines ...string) func(*shop) {
	return func(s *shop) {
		s.run(lines...)
		s.await(asApp(hasUnlogged), "t")
	}
}

func (s *shop) kill() {
	s.expect(killDB, "137")
	s.run(up)
	s.await(asApp(hasUnlogged), "f")
}

// crashBackend ends a session as the kernel does for lack of memory. The server recovers, in the same container.
func (s *shop) crashBackend() {
	s.run("! " + asApp(`copy (select) to program 'kill -9 \$PPID'`))
	s.await(asApp(hasUnlogged), "f")
}

// connectEarly has a client try from before the start. It may get only the errors that applications know to wait out.
func (s *shop) connectEarly() {
	const known = `could not translate host name|Connection refused|Is the server running|the database system is (starting up|not yet accepting)|Consistent recovery state`
	s.run("docker compose stop db", "rm -f dumps/early-*", "docker compose exec -d app /scripts/early-client")
	s.await("test -s dumps/early-errors", "")
	s.run("docker compose start db")
	s.await("test -e dumps/early-done", "")
	s.expect("sed -E '/"+known+"/d' dumps/early-errors", "")
}

// dumpAndRestore runs the project's scripts. way is a command with a %s for the script's name.
func (s *shop) dumpAndRestore(way string) {
	before := s.plain.Sh(asApp(ordersInShort))
	name := fmt.Sprint(" dump-", s.steps)
	s.run(fmt.Sprintf(way, "backup")+name, asApp(deleteOrders), fmt.Sprintf(way, "restore")+name)
	s.expect(asApp(ordersInShort), before)
}

// dumpByRun starts a second container on the server's volume.
func (s *shop) dumpByRun() {
	if s.image.runsOnlyServer {
		s.dumpAndRestore("docker compose run --rm -T --entrypoint /scripts/%s db")
		return
	}
	s.dumpAndRestore("docker compose run --rm -T db /scripts/%s")
}

// withVolumes is a script that runs a command as root, with the volumes of db.
func (s *shop) withVolumes(command string) string {
	return "docker run --rm --network none --volumes-from $(docker compose ps -aq db) --entrypoint sh " + s.file.Client + " -ec '" + command + "'"
}

// unpack is a script that replaces the volume's content with the archive.
func (s *shop) unpack() string {
	return "docker compose create; " + s.withVolumes("cd "+s.file.Mount+"; find . -mindepth 1 -delete; tar -xpf /dumps/volume.tar --numeric-owner")
}

// archiveVolume is the nightly job of Docker's manual.
func (s *shop) archiveVolume() {
	s.expect("docker compose stop db; "+exitCode, "0")
	s.run(s.withVolumes("tar -C " + s.file.Mount + " -cf /dumps/volume.tar ."))
	// A stop does not wait for a restore test, whose copy of the data the next start deletes.
	s.compare("tar -tf dumps/volume.tar | grep -v /pgsql_tmp/trial/ | grep -E '(global/pg_control|postmaster.pid|backup_label|[.]signal)$'")
	s.run("docker compose start db")
}

const archiveBySidecar = inApp + "tar -C /source -cf /dumps/volume.tar ."

// putArchiveBack undoes a mistake with the archive that a sidecar has made.
func (s *shop) putArchiveBack() {
	s.checkBackups() // they begin again afterwards
	before := s.plain.Sh(asApp(ordersInShort))
	s.run("docker compose stop db", archiveBySidecar, "docker compose start db")
	s.awaitServer()
	s.run(asApp(deleteOrders), "docker compose down", s.unpack(), up)
	s.awaitServer()
	s.expect(asApp(ordersInShort), before)
	s.awaitQuestion()
	if s.hasOverride {
		s.swapped.Sh(inDB + takeOver)
	}
}

// copyProject tries something in a copy of the directory and the volume, beside the original.
func (s *shop) copyProject() {
	s.checkBackups() // without any, the copy would have nothing to ask
	before := s.plain.Sh(asApp(ordersInShort))
	s.run("docker compose stop db", archiveBySidecar)
	trial := newTwins(s.t)
	trial.hasOverride = s.hasOverride
	for original, copied := range map[*harness.Project]*harness.Project{s.plain: trial.plain, s.swapped: trial.swapped} {
		copied.Sh("cp -a " + original.Dir + "/* .") // its name is in .env
		copied.Sh("sed -n /BACKUP_KEY/p " + original.Dir + "/.env >>.env")
	}
	if s.file.Data != hostDirectory {
		trial.run(s.unpack())
	}
	trial.run(up)
	trial.awaitServer()
	trial.expect(asApp(ordersInShort), before)
	trial.run(asApp(deleteOrders))
	s.run(up)
	trial.judge()
	trial.awaitQuestion()
	trial.run("docker compose down -v -t 0")
	s.awaitServer()
	s.expect(asApp(ordersInShort), before)
}

// chownProject gives the whole directory away under the running server. Only a start as root can take the data back.
func (s *shop) chownProject() {
	owner := s.owner
	if s.startsAsRoot() {
		owner = "1000:1000"
	}
	s.run("chown -R "+owner+" .", restartDB)
	s.awaitServer()
	if s.image.isWrapped && s.hasOverride && owner != s.owner {
		uid, _, _ := strings.Cut(s.owner, ":")
		s.swapped.Await(status, "chown -R "+uid)
	}
	if s.image.isWrapped {
		s.run("[ ! -d backups ] || chown -R " + s.owner + " backups")
	}
	s.run(asApp("truncate cache")) // whether the server has crashed meanwhile is chance, also for the plain one
}

// asOwner is a script that runs a command in db, as the server's user.
func (s *shop) asOwner(command string) string {
	return "docker compose exec -T -u " + s.owner + " db bash -ec '" + command + "'"
}

// applyEdits has the server read its files, in one of the usual ways.
func (s *shop) applyEdits() {
	way := pick(s.random, restartDB, asApp("select pg_reload_conf()"), s.asOwner("pg_ctl reload"), "docker compose kill -s HUP db")
	s.t.Log(way)
	s.run(way)
}

// newGuest creates a role, and returns the rule that locks it out and a script that prints 1 once that is in force.
func (s *shop) newGuest() (rule, isRejected string) {
	role := fmt.Sprint("guest", s.steps)
	login := asApp("select") + " -U " + role
	s.run(asApp("create user "+role+" password 'secret'"), login)
	return "host all " + role + " all reject", "{ " + login + " 2>&1 || true; } | grep -c -m1 'pg_hba.conf rejects'"
}

// editRules replaces the file, as sed -i and most editors do.
func (s *shop) editRules() {
	rule, isRejected := s.newGuest()
	s.run(s.asOwner("cd " + s.image.configDir + "; cp -p pg_hba.conf new; { echo " + rule + "; cat pg_hba.conf; } >new; mv new pg_hba.conf"))
	s.applyEdits()
	s.await(isRejected, "1")
}

// mountRules keeps the rules in the project for a while. They ask everybody for a password, also on the socket.
func (s *shop) mountRules() {
	rule, isRejected := s.newGuest()
	options := s.options
	s.run("printf '%s\\n' 'local all all scram-sha-256' 'host all all all scram-sha-256' >pg_hba.conf")
	s.file.MountsRules = true
	s.setOptions(append(slices.Clone(options), "-c", "hba_file=/etc/pg_hba.conf"))
	s.awaitServer()
	s.run("sed -i '1i "+rule+"' pg_hba.conf", restartDB)
	s.await(isRejected, "1")
	s.judge()
	s.file.MountsRules = false
	s.setOptions(options)
}

func (s *shop) editSettings() {
	value := fmt.Sprint(10+s.steps, "MB")
	s.run(s.asOwner("echo work_mem = " + value + " >>" + s.image.configDir + "/postgresql.conf"))
	s.applyEdits()
	s.await(asApp("show work_mem"), value)
}

// alterSystem changes one setting that a reload applies, and one that waits for a restart.
func (s *shop) alterSystem() {
	value := fmt.Sprint(100 + s.steps)
	s.run(asApp("alter system set default_statistics_target = "+value, "alter system set max_connections = "+value, "select pg_reload_conf()"))
	s.await(asApp("show default_statistics_target"), value)
	s.judge()
	s.run(restartDB)
	s.await(asApp("show max_connections"), value)
}

// setOptions puts a command into the compose file.
func (s *shop) setOptions(options []string) {
	s.options, s.commandInFile = options, true
	s.writeFile()
	s.run(up)
}

// releaseCommand takes a compose file with another command.
func (s *shop) releaseCommand() {
	value := fmt.Sprint(s.steps)
	s.setOptions(append(s.options, "-c", "max_prepared_transactions="+value))
	s.await(asApp("show max_prepared_transactions"), value)
}

// releaseExtension takes an image whose command preloads more libraries. Nobody repeats init.
func (s *shop) releaseExtension() {
	libraries := strings.TrimPrefix(s.plain.Sh(asApp("show shared_preload_libraries"))+",pg_stat_statements,auth_delay", ",")
	s.options = append(s.options, "-c", "shared_preload_libraries="+libraries)
	s.commandInFile, s.file.Command = s.image.getsEntrypoint, nil
	s.publish()
	s.run(up)
	s.awaitServer()
	s.expect(asApp("create extension if not exists pg_stat_statements", "select count(*) > 0 from pg_stat_statements", "show auth_delay.milliseconds"), "t\n0")
}
