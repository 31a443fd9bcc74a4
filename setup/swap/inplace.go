// SPDX-License-Identifier: Apache-2.0

package swap

// A node in place inherits how the user's service starts. The program is mounted ahead on PATH under the two names that
// images call: docker-entrypoint.sh, and postgres for wrappers that call the real script by its path. The key entrypoint
// would make Compose drop the image's ENTRYPOINT and CMD, so it is written only where those names do not suffice.

import (
	"cmp"
	_ "embed"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// EntrypointScript is the text of the ScriptFile.
//
//go:embed docker-entrypoint.sh
var EntrypointScript string

const (
	inPlaceVariable = "PGQUORUM_IN_PLACE"
	shimDir         = "/usr/local/sbin"
	postgresPath    = shimDir + "/postgres"
	scriptPath      = shimDir + "/" + ScriptFile
)

// inPlace writes the override of a node in place.
type inPlace struct {
	override
	// fills: a restore or a standby cluster is ordered, so nothing may run initdb on an empty volume.
	fills bool
}

// decide refuses what a node in place cannot do, and sets fills.
func (n *inPlace) decide() error {
	n.network = n.server.Service
	if _, err := n.server.parseAsNode(inPlaceVariable + "=on"); err != nil {
		return n.refuse(err)
	}
	settings, err := n.nodeSettings()
	if err != nil {
		return err
	}
	n.fills = cmp.Or(n.RestoreOrder, n.variables[restoreVariable], settings[restoreVariable], settings[followVariable], settings[followVariable+"_FILE"]) != ""
	if n.fills && n.server.startsItself() {
		return n.refuse(fmt.Errorf("it has an entrypoint or a command of its own, which may create an empty database before the data arrives.\n"+
			"Until the data is there, remove that, and put what has to run before Postgres into %s (docs/reference/images.md)", prestartVariable))
	}
	return nil
}

func (n inPlace) plan() (Plan, error) {
	if err := n.decide(); err != nil {
		return Plan{}, err
	}
	plan := Plan{Override: signed(n.Service, n.withOptions(n.text())), ProgramFile: n.programFile(), Explanation: n.withOptions(n.explain())}
	if n.builds() {
		plan.Dockerfile = signed(n.Service, inPlaceDockerfile)
	}
	return plan, nil
}

// inPlaceDockerfile runs nothing, so that the image keeps its USER.
const inPlaceDockerfile = "ARG BASE=scratch\nFROM ${BASE}\n" +
	"COPY " + ProgramFile + " " + programPath + "\nCOPY " + ProgramFile + " " + postgresPath + "\nCOPY " + ScriptFile + " " + scriptPath + "\n"

// replacesEntrypoint reports whether the container starts with the program, and not with the image's ENTRYPOINT.
func (n inPlace) replacesEntrypoint() bool {
	switch {
	case n.server.startsProgram():
		return true
	case n.server.startsItself():
		return false
	}
	return n.server.image.start == passesBy || (n.server.image.start == wrapped && n.fills)
}

// PinnedDataDir returns the Options.DataDir of a node in place. A wrapper runs the image's script before the program, and
// that would create an empty database once a new tag brings another PGDATA.
func (t Target) PinnedDataDir(earlier string) string {
	s := t.server
	isKnown := s.Build == nil && s.image.major != 0 && !s.namesDataDir()
	switch {
	case s.image.start != wrapped || !isKnown:
		return ""
	case t.RunsInPlace && earlier != "" && s.mountOf(earlier) == s.data && earlier != legacyDataDir: // the tag may have changed since
		return earlier
	}
	return origin.ForMajor(s.dataDir.Value, s.image.major)
}

func (n inPlace) text() string {
	var out, services lines
	out.addf("# Do not edit it: change your own file, or %s.", path.Join(n.Dir, SettingsFile))
	out.addf("# If a file is missing, as in a fresh clone, see %s.", path.Join(n.Dir, ReadmeFile))
	out.addf("# To go back to the plain server:\n#\n#   %s\n", n.wayBack())
	services.nest(quote(n.Service)+":", n.service(n.fromDirectory()))
	out.nest("services:", services)
	if n.needsWayOut() {
		out.nest("networks:", lines{quote(n.wayOut()) + ": {}"})
	}
	return strings.Join(out, "\n") + "\n"
}

// delivery is how the program and its settings get into the container: all in which an override and a pasted file differ.
type delivery struct{ keys, environment, mounts lines }

func (n inPlace) fromDirectory() delivery {
	d := delivery{keys: lines{n.envFileKey()}}
	if !n.builds() {
		d.mounts = lines{n.fileMount(n.programFile(), programPath), n.fileMount(n.programFile(), postgresPath), n.fileMount(ScriptFile, scriptPath)}
	}
	return d
}

func (n inPlace) service(d delivery) (l lines) {
	if n.builds() {
		l = append(lines{n.buildKey()}, n.builtImage()...)
	}
	environment := lines{inPlaceVariable + `: "on"`, "PGQUORUM_NODE: " + quote(n.nodeName(1)), projectVariable}
	if n.replacesEntrypoint() {
		l = append(l, n.entrypointKeys()...)
		environment = append(environment, n.imageEnvironment()...)
	}
	if n.DataDir != "" {
		environment.addf("PGDATA: %s", literal(n.DataDir))
	}
	l = append(l, d.keys...)
	l.nest("environment:", slices.Concat(environment, d.environment, n.restoreEnvironment(), n.checksumsEnvironment()))
	mounts := slices.Concat(n.backupMounts(), n.restoreMounts(), d.mounts)
	if len(mounts) > 0 {
		l.nest("volumes:", mounts)
	}
	if n.needsWayOut() {
		l = append(l, n.serviceNetworks()...)
	}
	l = append(l, n.labelKeys()...)
	l.addf("init: false")
	if n.server.StopGracePeriod == "" {
		l.addf("stop_grace_period: 2m")
	}
	return l
}

func (n inPlace) wayBack() string { return n.removeCommand() + " && docker compose up -d" }

// explain says what will happen, how to grow, and how to go back.
func (n inPlace) explain() string {
	l := n.opening()
	switch {
	case n.RestoreOrder != "":
		l.addf("The next command restores the backup into %s, and only once. If its volume has data, that stays, and the status says so.", n.Service)
	case n.Swapped:
		l.addf("The next command restarts %s if anything has changed.", n.Service)
	default:
		l.addf(`The next command restarts %s with pgquorum in it. It stays the same server, with its data in "%s".`, n.Service, n.server.data.Source)
	}
	l.addf("\n  docker compose up -d\n")
	for _, note := range n.notes() {
		l.addf("%s\n", note)
	}
	l.addf("To check it:\n\n  docker compose exec %s pgquorum status --wait\n", n.Service)
	if !n.Backups {
		l.addf("For point-in-time recovery, repeat init with --backup ./backups, or --backup s3://BUCKET/PREFIX.")
	}
	l.addf("For failover, repeat init with --hosts and three machines, or with --nodes 3 on this one.\n")
	l.addf("To go back:\n\n  %s\n", n.wayBack())
	l.addf("If you have changed the image's major version since the swap, first run: docker compose exec %s pgquorum leave\n", n.Service)
	return strings.Join(l, "\n")
}

func (n inPlace) notes() lines {
	l := append(n.commonNotes(), n.serviceNotes()...)
	if n.server.startsProgram() {
		l.addf("Your compose file names pgquorum as the entrypoint. Remove that line too when you go back.")
	}
	return l
}

// serviceNotes hold for every delivery.
func (n inPlace) serviceNotes() (l lines) {
	if n.Checksums && !n.Swapped {
		l.addf("Data checksums are enabled before the server starts, which rewrites every page. Its health check fails until then.")
	}
	if n.needsWayOut() {
		l.addf("%s also joins the network %s, to reach the bucket.", n.Service, n.wayOut())
	}
	return l
}

// nodeSettings returns the variables of the nodes, as far as init can see them.
func (t Target) nodeSettings() (composefile.Variables, error) {
	settings := t.Variables()
	for _, name := range []string{SettingsFile, BackupFile} {
		file := path.Join(t.Dir, name)
		if !t.files.exists(file) {
			continue
		}
		values, err := t.variables.ReadEnvFile(t.files.read, file)
		if err != nil {
			return nil, err
		}
		for name, value := range values {
			settings[name] = cmp.Or(value, settings[name])
		}
	}
	return settings, nil
}
