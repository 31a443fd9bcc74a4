// SPDX-License-Identifier: Apache-2.0

package swap

// The nodes and the gateway run the image of the user's service, with the program mounted into it. So they follow the
// user's file through every pull and change of the tag. An image of our own, which follows nothing, is built only where a
// mount cannot give the same.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/mattn/go-shellwords"

	"github.com/pgquorum/pgquorum/setup/composefile"
)

// programPath is where containers have the program.
const programPath = "/usr/local/bin/pgquorum"

// whyBuild returns why the program has to be built into an image, or "".
func (v override) whyBuild() string {
	switch {
	case v.Build:
		return "you have asked for that with --build"
	case v.PlansInPlace(): // it does without the SQL extension
		return ""
	case v.server.ReadOnly:
		return "with read_only, a node could not add the files of the SQL extension"
	case v.server.User != "":
		return "with user, a node could not add the files of the SQL extension, or prepare new volumes"
	}
	return ""
}

func (v override) builds() bool { return v.whyBuild() != "" }

// programFile names the program in the Target's Dir. A mounted one has a file for each version: a running container keeps
// its own, and Compose recreates it because the name has changed.
func (v override) programFile() string {
	if v.builds() {
		return ProgramFile
	}
	return ProgramFile + "-" + v.programSum
}

// fileMount has the long form, in which Docker fails for a missing file. Otherwise it would create a directory there.
func (v override) fileMount(name, target string) string {
	return fmt.Sprintf("- {type: bind, source: %s, target: %s, read_only: true, bind: {create_host_path: false}}", v.file(name), target)
}

// baseImage is the image that the service has run so far.
func (v override) baseImage() string {
	return cmp.Or(v.server.Image.Raw, "${COMPOSE_PROJECT_NAME}-"+v.Service)
}

// builtImage has the keys with which a service runs the image that the first node builds.
func (v override) builtImage() lines {
	return lines{"image: " + quote("${COMPOSE_PROJECT_NAME}-"+v.stem()+"-pgquorum:"+v.tag), "pull_policy: never"}
}

func (t Target) entrypointKey() string {
	if t.pasted {
		return "entrypoint: [" + ProvidedProgram + ", run]"
	}
	return "entrypoint: [" + programPath + ", run]"
}

// entrypointKeys start a node with the program, and make up for the CMD that Compose then drops.
func (v override) entrypointKeys() lines {
	l := lines{v.entrypointKey()}
	if command := v.server.image.command(); len(v.server.Command) == 0 && len(command) > 0 {
		l.addf("command: %s", literalList(command))
	}
	return l
}

func (v override) buildKey() string {
	return fmt.Sprintf("build: !override {context: %s, args: {BASE: %s}}", v.file(""), quote(v.baseImage()))
}

// gatewayProgram has the keys with which the gateway gets the program.
func (v override) gatewayProgram() lines {
	if v.builds() {
		return append(v.builtImage(), "build: !reset null")
	}
	return lines{v.entrypointKey()}
}

// nodeProgram has the keys with which a node gets the program.
func (v override) nodeProgram(node int) (l lines) {
	switch {
	case v.builds() && node == 0: // only one service builds, because parallel builds of one tag can fail
		return append(lines{v.buildKey()}, v.builtImage()...)
	case v.builds():
		return append(v.builtImage(), "build: !reset null")
	case v.server.Build != nil: // the gateway builds it, so that `docker compose build SERVICE` reaches the nodes too
		l = lines{"image: " + quote(v.baseImage()), "pull_policy: never", "build: !reset null"}
	}
	l = append(l, v.entrypointKeys()...)
	// The image may have another USER, which stays with the gateway. Root alone reads the cluster's secret, and Postgres
	// never runs as root. But without its capabilities, root could not switch users.
	if len(v.server.DroppedCapabilities) == 0 {
		l.addf("user: root")
	}
	return l
}

// imageEnvironment has the variables from the table of families.
func (v override) imageEnvironment() (l lines) {
	variables, own := v.server.image.variables(), v.server.Environment()
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if _, set := own[name]; !set && name != "PGDATA" {
			l.addf("%s: %s", name, literal(variables[name]))
		}
	}
	return l
}

func literalList(values []string) string {
	quoted := make([]string, len(values))
	for i, value := range values {
		quoted[i] = literal(value)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// instructions returns the arguments of the image's Dockerfile lines of one kind.
func (i image) instructions(kind string) (arguments []string) {
	for _, line := range i.lines {
		word := strings.Fields(line)[0]
		if strings.EqualFold(word, kind) {
			arguments = append(arguments, strings.TrimSpace(strings.TrimPrefix(line, word)))
		}
	}
	return arguments
}

// command returns the image's CMD, as far as it is known. An entrypoint in the compose file discards it.
func (i image) command() (words []string) {
	all := i.instructions("CMD")
	if len(all) == 0 {
		return nil
	}
	last := all[len(all)-1]
	if json.Unmarshal([]byte(last), &words) != nil {
		return []string{"/bin/sh", "-c", last} // as Docker reads it
	}
	return words
}

func (i image) variables() composefile.Variables {
	variables := composefile.Variables{}
	for _, arguments := range i.instructions("ENV") {
		entries, _ := shellwords.Parse(arguments) // these lines are our own
		for _, entry := range entries {
			name, value, _ := strings.Cut(entry, "=")
			variables[name] = value
		}
	}
	return variables
}

// buildNote says why there is a build, and what that means for updates.
func (v override) buildNote() string {
	return fmt.Sprintf("Postgres runs in a copy of your image, built from %s, because %s.\n"+
		"Updates do not reach that copy. After a change of the image's name, repeat init. For the same name, run:\n\n"+
		"  docker compose build --pull %s && docker compose up -d", path.Join(v.Dir, Dockerfile), v.whyBuild(), v.names[0])
}
