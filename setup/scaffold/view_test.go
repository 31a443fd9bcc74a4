// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestWiderCommand: the container tests run such a command.
func TestWiderCommand(t *testing.T) {
	const above = `docker run --rm -v "$PWD/..:/out$PWD/.." pgquorum:18 init --dir "/out$PWD/.." --from "/out$PWD"/compose.yml --nodes 1 --checksums=true` + "\n"
	withKey := func(key string) string { return "services: {" + strings.Replace(database, "{", "{"+key+", ", 1) + "}" }
	for text, want := range map[string]string{
		withKey("env_file: ../db.env"):                            above,
		withKey("env_file: [{path: ../db.env, required: false}]"): above,
		withKey("env_file: '${PWD}/../../db.env'"):                `-v "$PWD/../..:/out$PWD/../.."`,
		withKey("env_file: /no such/db.env"):                      `-v "$PWD:/out" --mount type=bind,readonly,src='/no such/db.env',dst='/no such/db.env' pgquorum:18 init --from compose.yml`,
		withKey("env_file: ~/db.env"):                             `src="$HOME"/db.env,dst='/~/db.env'`,
		"include: [../db.yml]":                                    above,
		"services: {db: {extends: {file: ../a.yml, service: a}}}": above,
		"services: {" + database + ", app: {build: ..}}":          above,
	} {
		p := newUserProject(t)
		p.write("compose.yml", text)
		p.refuses("--from compose.yml --nodes 1 --checksums", want)
	}
}

func TestFilesOutsideThatDoNotMatter(t *testing.T) {
	p := newUserProject(t)
	p.write("compose.yml", "services: {"+strings.Replace(database, "{", "{env_file: [{path: /no/such.env, required: false}], ", 1)+
		", app: {build: ../app, env_file: ../app.env}}")
	p.swap("")
}

func TestEnvFileOption(t *testing.T) {
	p := newUserProject(t)
	p.write("deploy/compose.yml", "services: {db: {image: '${IMAGE:-postgres:17}', volumes: ['${DATA:-./data}:/var/lib/postgresql/data']}}")
	p.write("deploy/compose.override.yml", "")
	p.write("deploy/.env", "DATA=./development")
	p.write("prod.env", "DATA=./production\r\n")
	said, err := p.told("--from deploy/compose.yml --env-file prod.env")
	must(t, err)
	expectCounts(t, said, map[string]int{`"./production"`: 1, "this line into ../prod.env": 1, "\n  docker compose --env-file ../prod.env up -d\n": 1, "with -p": 1})

	said, err = p.told("--from " + filepath.Join(p.dir, "deploy/compose.yml"))
	must(t, err)
	expectCounts(t, said, map[string]int{"\n  docker compose --env-file ../prod.env up -d\n": 1})
	p.refuses("--from deploy/compose.yml --env-file typo.env", "typo.env")
}
