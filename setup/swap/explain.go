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
	remove := "rm "
	if v.IsListed() {
		remove = "echo '" + emptied + "' >"
	}
	return fmt.Sprintf("docker compose exec %s pgquorum leave && %s%s && docker compose up -d --remove-orphans", v.names[0], remove, shellword.Quote(v.Override))
}

// explain says what will happen, and how to go back.
func (v override) explain() string {
	var l lines
	l.addf("Wrote %s and %s/. Your compose file is unchanged.\n", v.Override, v.Dir)
	if !v.Swapped {
		l.addf("%s\n", optionsNote)
	}
	l = append(l, v.loadingNote()...)
	if v.RestoreOrder != "" { // `init --restore` has ordered a restore, which is still pending
		l.addf("%s", v.restoreExplanation())
	} else if v.Swapped { // an earlier init has written the override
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
	for _, note := range v.notes() {
		l.addf("%s\n", note)
	}
	l.addf("To check it:\n\n  docker compose exec %s pgquorum status --wait\n", v.Service)
	if v.publishesPage() {
		l.addf("The status page is at http://127.0.0.1:%d. If that port is taken, set %s in .env.", v.PagePort, pageVariable(v.names[0]))
		if v.Nodes > 1 {
			l.addf("The other nodes show it on the next ports.")
		}
		l.addf("")
	}
	l.addf("To go back, with the newest data:\n\n  %s\n", v.leaveCommand())
	return strings.Join(l, "\n")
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

// notes are about what init cannot check.
func (v override) notes() (l lines) {
	s := v.server
	if !v.Swapped {
		l.addf("If the server may need more than 10 seconds to stop, add --timeout 600.")
	}
	if v.builds() { // the program is built into an image, and not mounted
		l.addf("%s", v.buildNote())
	}
	if v.volumesAtRisk() {
		l.addf("WARNING: docker compose down -v spares \"%s\", but deletes the volumes of %s, which may have the newest commits.\n"+
			"To have those in host directories too, go back to a single server, and run init again.", s.data.Source, strings.Join(v.names[1:], ", "))
	}
	if s.oldLayout { // an image of 18 or later, with the data mounted as for 17
		l.addf("A single server of this image would not find the data. Before you go back to one, add PGDATA=%s\nto the environment of %s, and repeat init.", legacyDataDir, s.Name)
	}
	if s.Build != nil && v.builds() {
		var flags strings.Builder
		for _, file := range v.files.users() {
			flags.WriteString(" -f " + shellword.Quote(file))
		}
		l.addf("The nodes use your image as it was last built. To build it: docker compose%s build %s", flags.String(), v.Service)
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
