// SPDX-License-Identifier: Apache-2.0

package swap

import "github.com/pgquorum/pgquorum/setup/starter"

// starterService runs package starter on each machine of a project that spreads. Its volume has the same name.
func (t Target) starterService() string { return t.stem() + "-starter" }

// starter has Docker's socket, so it inherits nothing from the user's service, and runs nothing of the image but the program.
func (v override) starter() (l lines) {
	l.addf("# It starts the database after a reboot, if the machine's address comes later than Docker. It opens no port.")
	mounts := lines{
		"- {type: bind, source: " + starter.Socket + ", target: " + starter.Socket + ", bind: {create_host_path: false}}",
		"- {type: volume, source: " + quote(v.starterService()) + ", target: " + starter.StateDir + "}",
		"- {type: tmpfs, target: " + literal(v.server.data.Path()) + "}", // in the place of the image's volume
	}
	if v.builds() {
		l = append(l, v.builtImage()...)
	} else {
		l = append(l, "image: "+quote(v.baseImage()))
		if v.server.Build != nil { // the gateway's service builds it
			l.addf("pull_policy: never")
		}
		mounts = append(mounts, v.fileMount(v.programFile(), programPath))
	}
	l.addf(`entrypoint: [%s, %s, "${COMPOSE_PROJECT_NAME}", %s, %s]`, programPath, starter.Command, quote(v.nodeService()), quote(v.Service))
	l.nest("volumes:", mounts)
	if len(v.server.Profiles) > 0 {
		l.addf("profiles: %s", literalList(v.server.Profiles))
	}
	return append(l, "restart: unless-stopped", "healthcheck: {disable: true}", "network_mode: host", "userns_mode: host",
		"user: root", "read_only: true", "cap_drop: [ALL]", `security_opt: ["label=disable", "no-new-privileges:true"]`)
}
