// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/volume/origin"
)

// IsListed reports whether COMPOSE_FILE has to name the override. Compose fails if such a file is missing. It need not
// if Compose finds the user's files by their default names (discovered), and loads the override with them.
func (t Target) IsListed() bool { return !t.files.discovered || !t.loaded }

// composeFileValue is the COMPOSE_FILE with which Compose would load the override.
func (t Target) composeFileValue() string {
	return strings.Join(append(slices.Clone(t.files.names), t.Override), t.files.separator)
}

// loadingNote says how to make Compose load the override, unless it does.
func (t Target) loadingNote() lines {
	if t.loaded {
		return nil
	}
	return lines{"Compose does not find that file by itself. Put this line into .env, and leave out any -f from now on:\n\n  COMPOSE_FILE=" +
		shellword.Quote(t.composeFileValue()) + "\n"}
}

func (v override) leaveCommand() string {
	if v.spreads() { // the nodes are on several machines, and a script deploys them
		return v.deployCommand() + " leave"
	}
	return fmt.Sprintf("docker compose exec %s pgquorum leave && %s && docker compose up -d --remove-orphans", v.names[0], v.removeCommand())
}

// removeCommand takes the override out of force.
func (t Target) removeCommand() string {
	if t.IsListed() {
		return "echo '" + emptied + "' >" + shellword.Quote(t.Override)
	}
	return "rm " + shellword.Quote(t.Override)
}

// opening begins the explanation on one host.
func (t Target) opening() (l lines) {
	l.addf("Wrote %s and %s/. Your compose file is unchanged.\n", t.Override, t.Dir)
	if !t.Swapped {
		l.addf("%s\n", optionsNote)
	}
	return append(l, t.loadingNote()...)
}

// hasGateway reports whether the override in force has made the service a gateway.
func (t Target) hasGateway() bool { return t.Swapped && !t.RunsInPlace }

// changedHabits lists what a user may do to a server, and what misses once its service is a gateway.
func (v override) changedHabits() (l lines) {
	if v.hasGateway() {
		return nil
	}
	l.addf("These habits change, because %s becomes a gateway:", v.Service)
	l.addf("- Stopping or restarting %s no longer reaches Postgres, and its log is that of %s.", v.Service, strings.Join(v.names, ", "))
	l.addf("- The data moves to %s/data in \"%s\". An archive of that is no backup, and putting one back restores nothing.", origin.NodeDir, v.server.data.Source)
	l.addf("- Scripts in %s reach the primary, but see none of its files. Edit pg_hba.conf and postgresql.conf on the primary.", v.Service)
	l.addf("- A failover empties unlogged tables. Postgres offers TLS, and sees the gateway's address in place of the client's.")
	l.addf("- The nodes skip the image's ENTRYPOINT and CMD. Repeat init when the image gets another name, or the service another command.")
	l.addf("- Removing %s is no longer the whole way back.", v.Override)
	if !v.Swapped {
		l.addf("To keep them all, without failover, repeat init with --nodes 1 before you go on.")
	}
	return append(l, "")
}

// explain says what will happen, and how to go back.
func (v override) explain() string {
	l := v.opening()
	if v.RestoreOrder != "" { // `init --restore` has ordered a restore, which is still pending
		l.addf("%s", v.restoreExplanation())
	} else if v.hasGateway() {
		l.addf("The next command restarts the containers that have changed. The nodes are %s.", strings.Join(v.names, ", "))
	} else {
		l.addf("The next command stops the server, and starts your image with pgquorum in it. Then:")
		l.addf(`- %s serves the data in "%s", where it stays.`, v.names[0], v.server.data.Source)
		if v.Nodes > 1 {
			l.addf("- %s clone it%s. Each needs as much disk and memory as the server.", strings.Join(v.names[1:], ", "), v.cloneDestination())
		}
		l.addf("- %s keeps its names and ports, and leads to the primary.", v.Service)
	}
	l.addf("\n  docker compose up -d\n")
	l = append(l, v.changedHabits()...)
	for _, note := range v.notes() {
		l.addf("%s\n", note)
	}
	l.addf("To check it:\n\n  docker compose exec %s pgquorum status --wait\n", v.Service)
	l = append(l, v.pageNote()...)
	l.addf("To go back, with the newest data:\n\n  %s\n", v.leaveCommand())
	return strings.Join(l, "\n")
}

func (v override) pageNote() (l lines) {
	if v.publishesPage() {
		l.addf("This prints the address of the status page. For a fixed port, set %s in .env.\n\n  docker compose port %s %d\n",
			pageVariable(v.nodeName(1)), v.names[0], v.apiPort)
	}
	return l
}

func (v override) cloneDestination() string {
	if v.Clones == "" { // they get volumes, and no host directories
		return ""
	}
	var dirs []string
	for _, node := range v.names[1:] {
		dirs = append(dirs, strconv.Quote(v.cloneSource(node)))
	}
	return ", into " + strings.Join(dirs, ", ")
}

// commonNotes are those of both shapes.
func (v override) commonNotes() (l lines) {
	if !v.Swapped {
		l.addf("If the server may need more than 10 seconds to stop, add --timeout 600.")
	}
	if v.builds() { // the program is built into an image, and not mounted
		l.addf("%s", v.buildNote())
	}
	if v.server.Build != nil && v.builds() {
		var flags strings.Builder
		for _, file := range v.files.users() {
			flags.WriteString(" -f " + shellword.Quote(file))
		}
		l.addf("That copy has your image as it was last built. To build it: docker compose%s build %s", flags.String(), v.Service)
	}
	if v.disablesLabels() {
		l.addf(labelsNote)
	}
	return l
}

// notes are about what init cannot check.
func (v override) notes() lines {
	s, l := v.server, v.commonNotes()
	if v.volumesAtRisk() {
		l.addf("WARNING: docker compose down -v spares \"%s\", but deletes the volumes of %s, which may have the newest commits.\n"+
			"To have those in host directories too, go back to a single server, and run init again.", s.data.Source, strings.Join(v.names[1:], ", "))
	}
	if s.oldLayout { // an image of 18 or later, with the data mounted as for 17
		l.addf("A single server of this image would not find the data. Before you go back to one, add PGDATA=%s\nto the environment of %s, and repeat init.", legacyDataDir, s.Name)
	}
	if s.image.repository == "" && len(s.Command) == 0 { // not a known image
		l.addf("Nodes skip an image's own ENTRYPOINT and CMD. If the server had other options, %s leaves the data alone, and says what to add.", v.names[0])
	}
	if v.needsWayOut() {
		l.addf("The nodes also join the network %s, to reach the bucket. Run commands that read backups on %s.", v.wayOut(), v.names[0])
	}
	for _, m := range s.Mounts {
		if v.Nodes > 1 && m != s.data && !m.ReadOnly && slices.Contains(v.project.Volumes, m.Source) {
			l.addf("All nodes share the volume %s, so it must hold no tablespace.", m.Source)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(v.project.Services)) {
		mountsData := slices.ContainsFunc(v.project.Services[name].Mounts, func(m composefile.Mount) bool { return m.Source == s.data.Source })
		if mountsData && name != s.Name {
			l.addf("%s also mounts %s. The data moves to pgquorum-cluster/data there, and stopping %s no longer stops Postgres.", name, s.data.Source, s.Name)
		}
	}
	return l
}
