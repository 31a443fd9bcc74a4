// SPDX-License-Identifier: Apache-2.0

package guc

import "strings"

// Users pass options to postgres as the container's command. They override every configuration file, and so could undo
// a setting that failover depends on. To find those, this file reads a command line in all the spellings that the
// server takes.

// Setting is a setting with its value.
type Setting struct {
	Name  string // lower case
	Value string
}

// Option is one option of the server's command line.
type Option struct {
	Form    string // as it was written, for messages
	letter  byte   // 0: not an option; --name=value is -c name=value
	value   string // what follows the letter
	Setting        // what the option sets; no Name: nothing relevant here
}

// optString is the server's getopt string, as the union of all supported versions.
const optString = "B:bc:C:D:d:EeFf:h:ijk:lN:nOPp:r:S:sTt:v:W:-:"

// optionSettings maps option letters to the settings that they stand for, where relevant.
var optionSettings = map[byte]string{
	'B': "shared_buffers", 'D': "data_directory", 'h': "listen_addresses", 'k': "unix_socket_directories",
	'N': "max_connections", 'p': "port", 'S': "work_mem", 'W': "post_auth_delay",
}

// Options reads the arguments after "postgres" as the server does: -c a=b, -ca=b, --a=b, with dashes for underscores, and
// letters bundled behind one dash.
func Options(args []string) (out []Option) {
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if len(arg) < 2 || arg[0] != '-' || arg == "--" {
			out = append(out, Option{Form: arg})
			continue
		}
		for at := 1; at < len(arg); at++ {
			if !needsValue(arg[at]) {
				out = append(out, option(arg, arg[at], ""))
				continue
			}
			value, form := arg[at+1:], arg
			if value == "" && i+1 < len(args) {
				i++
				value, form = args[i], arg+" "+args[i]
			}
			out = append(out, option(form, arg[at], value))
			break
		}
	}
	return out
}

func option(form string, letter byte, value string) Option {
	o := Option{Form: form, letter: letter, value: value, Name: optionSettings[letter], Value: value}
	switch letter {
	case 'F':
		o.Setting = Setting{Name: "fsync", Value: "off"}
	case 'i':
		o.Setting = Setting{Name: "listen_addresses", Value: "*"}
	case 'l':
		o.Setting = Setting{Name: "ssl", Value: "on"}
	case 'c', '-':
		o.letter = 'c'
		o.Name, o.Value, _ = strings.Cut(value, "=")
		o.Name = strings.ToLower(strings.ReplaceAll(o.Name, "-", "_"))
	}
	return o
}

func needsValue(letter byte) bool { return strings.Contains(optString, string([]byte{letter, ':'})) }

// Args are the arguments that give this option to the server.
func (o Option) Args() []string {
	words := []string{string([]byte{'-', o.letter})}
	if needsValue(o.letter) {
		words = append(words, o.value)
	}
	return words
}

// Refused returns why a cluster member cannot start with this option, and the fix. why is "" if it can.
func (o Option) Refused() (why, fix string) {
	switch {
	case o.letter == 0:
		return "is not an option of postgres", ""
	case needsValue(o.letter) && o.value == "", o.letter == 'c' && !strings.Contains(o.value, "="):
		return "needs a value", ""
	case o.letter == 'C':
		return "a member of a cluster does not start only to print a setting", "use docker exec NODE postgres -C " + o.value + ", or SHOW " + o.value
	}
	if m, ok := findManaged(o.Name); ok && (m.Allow == nil || !m.Allow(o.Value)) {
		return o.Name + " " + m.why, m.Fix
	}
	return "", ""
}
