// SPDX-License-Identifier: Apache-2.0

package config

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// composeFiles pass variables on from the shell or .env. Package scaffold copies the first two to compose/.
var composeFiles = []string{
	"../setup/scaffold/docker-compose.yml",
	"../setup/scaffold/machines.yml",
	"../compose/swarm.yml",
	"../compose/five.yml",
}

// TestComposeFilesPassVariables: each container gets the variables whose field has its kind in the tag pass. A file may
// give one a default of its own, or pass on more.
func TestComposeFilesPassVariables(t *testing.T) {
	// The environment of a node or a gateway is a run of variables and comments, among which is the gateway's key.
	environment := regexp.MustCompile(`(?m)(?:^ +(?:[A-Z][A-Z0-9_]*: |#).*\n)+`)
	for _, path := range composeFiles {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		containers := 0
		completed := environment.ReplaceAllStringFunc(string(text), func(variables string) string {
			if !strings.Contains(variables, "PGQUORUM_GATEWAY_KEY_FILE: ") {
				return variables
			}
			containers++
			if strings.Contains(variables, "PGQUORUM_SECRET_FILE: ") {
				return withPassed(variables, "node")
			}
			return withPassed(variables, "gateway")
		})
		switch {
		case containers == 0:
			t.Errorf("%s: found no node and no gateway", path)
		case completed == string(text):
		case *rewrite:
			if err := os.WriteFile(path, []byte(completed), 0o644); err != nil {
				t.Fatal(err)
			}
		default:
			t.Errorf("%s lacks a variable: run go test ./config -rewrite, and then go test ./setup/scaffold -rewrite", path)
		}
	}
}

// withPassed adds the variables that a kind of container lacks, after the line with the gateway's key.
func withPassed(variables, kind string) string {
	anchor := regexp.MustCompile(`(?m)^( +)PGQUORUM_GATEWAY_KEY_FILE: .*\n`).FindStringSubmatch(variables)
	indent, lines := anchor[1], anchor[0]
	for field := range reflect.TypeFor[Config]().Fields() {
		name := field.Tag.Get("env")
		isWanted := slices.Contains(strings.Split(field.Tag.Get("pass"), ","), kind)
		if isWanted && !strings.Contains(variables, fmt.Sprintf(" %s: ${%[1]s:-", name)) {
			lines += fmt.Sprintf("%s%s: ${%[2]s:-}\n", indent, name)
		}
	}
	return strings.Replace(variables, anchor[0], lines, 1)
}
