// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// The first step of parsing: each variable's text is taken from the environment, or from the file that NAME_FILE names.
// It is then cleaned of stray quotes, white space and byte order marks. Cleaning must not change what is in use
// already, so three things stay verbatim: POSTGRES_PASSWORD, all variables of a server outside a cluster
// (parser.single), and a path or backup address that may really have such characters. The base image is the Postgres
// image to which pgquorum was added.

const passwordVar = "POSTGRES_PASSWORD"

// readEnvironment reads the variables of the table from the environment. Empty means unset, as in the base image.
func (p *parser) readEnvironment(environ []string) {
	p.verbatim = make(map[string]string)
	for _, v := range p.vars {
		if p.values[roleVar] == RoleWitness && !strings.HasPrefix(v.name, envPrefix) {
			continue // a witness may share the data nodes' environment without their files
		}
		text := Lookup(environ, v.name)
		verbatim, file := text, ""
		if v.allowsFile {
			file = p.normalize(fileVariable(v), Lookup(environ, v.name+fileSuffix))
		}
		switch {
		case file != "" && p.normalize(v, text) != "":
			p.problems = append(p.problems, Problem{
				Variable: v.name, official: true,
				Rule: fmt.Sprintf("both %s and %s%s are set (but are exclusive)", v.name, v.name, fileSuffix),
			})
		case file != "":
			p.cfg.resolved[v.name] = true
			content, err := p.readFile(file)
			if err != nil {
				p.problems = append(p.problems, Problem{
					Variable: v.name + fileSuffix, Value: file, Rule: fmt.Sprintf("cannot be read: %v", err), Fix: unexpandedHint(file),
				})
				p.values[v.name] = "" // it was meant to be set, so do not report it as missing too
				continue
			}
			text, verbatim = string(content), strings.TrimRight(string(content), "\n")
			if p.readsVerbatim(v) { // a shell drops NUL bytes from what it reads
				verbatim = strings.TrimRight(strings.ReplaceAll(text, "\x00", ""), "\n")
			}
		}
		value := verbatim
		if !p.readsVerbatim(v) && !p.isLiteralName(v, verbatim) {
			value = v.clean(text)
		}
		// A strong secret of which cleaning leaves nothing is taken as it was written.
		if value == "" && v.secret && strings.HasPrefix(v.name, envPrefix) && secretWeakness(Secret(verbatim)) == "" {
			value = verbatim // an existing cluster may use it
		}
		if value != "" {
			p.values[v.name], p.verbatim[v.name] = value, verbatim
		}
		p.warnSuspicious(v, text, value)
	}
}

// fileVariable returns the NAME_FILE variable of v.
func fileVariable(v variable) variable { return variable{name: v.name + fileSuffix, kind: kindPath} }

// normalize returns the value of a variable: cleaned, unless it must be taken verbatim.
func (p *parser) normalize(v variable, text string) string {
	if p.readsVerbatim(v) || p.isLiteralName(v, text) {
		return text
	}
	return v.clean(text)
}

// readsVerbatim reports whether a variable is read byte for byte as the base image does. Applications often get the
// password from the same file.
func (p *parser) readsVerbatim(v variable) bool { return p.single || v.name == passwordVar }

// isLiteralName reports whether the characters that clean would strip may belong to a name in use. Stripping them would
// hide a node's data or its backups.
func (p *parser) isLiteralName(v variable, text string) bool {
	cleaned := v.clean(text)
	switch {
	case cleaned == text || cleaned == "":
		return false
	case v.kind == kindPath:
		return p.exists(text)
	case v.kind == kindCommand: // the quotes around the name of a program are for the shell
		_, quoted := unquote(text)
		return quoted && p.exists(cleaned)
	case !v.isBackupURL():
		return false
	}
	if dir, local := strings.CutPrefix(text, "file://"); local {
		return p.exists(dir)
	}
	// Keep trailing spaces in an S3 prefix: the bucket cannot be checked here.
	return strings.TrimRight(text, " ") == cleaned && strings.Count(text, "/") > 2 && !strings.Contains(text, "?")
}

func (p *parser) exists(path string) bool {
	_, err := p.readFile(path) // a directory gives another error
	return !errors.Is(err, fs.ErrNotExist)
}

// warnSuspicious warns of a value that is valid but probably not intended.
func (p *parser) warnSuspicious(v variable, text, value string) {
	found := defaultExpansion.FindStringSubmatch(trimInvisible(text))
	switch {
	case v.kind == kindCommand || v.kind == kindArguments:
	case v.name == passwordVar:
		if has := describeStrayChars(strings.TrimRight(value, "\r")); has != "" { // initdb drops the carriage return
			p.warn("%s has %s: as in the official image, that is part of the password", v.name, has)
		}
	case unexpandedReference.MatchString(value):
		p.warn("%s: %s", v.name, unexpandedHint(value))
	case found != nil && found[1] != v.name && !v.secret:
		p.warn("%s: ${%s} was not expanded, so its default value applies", v.name, found[1])
	case v.isBackupURL() && strings.HasSuffix(value, " "):
		p.warn("%s ends with a space, which is part of the address: remove it, unless there are backups at %q", v.name, value)
	}
}

// unexpandedHint returns the hint for a value that contains ${NAME}, or "".
func unexpandedHint(value string) string {
	if !unexpandedReference.MatchString(value) {
		return ""
	}
	return "it has a ${...} that nothing has expanded (docker run --env-file never does): write the value itself"
}

// Setting returns the value of a known variable as a cluster member reads it. It opens no file that holds a secret.
func Setting(environ []string, name string, readFile func(string) ([]byte, error)) string {
	return setting(environ, name, readFile, false)
}

// SecretSetting is Setting, and opens such a file too.
func SecretSetting(environ []string, name string, readFile func(string) ([]byte, error)) string {
	return setting(environ, name, readFile, true)
}

func setting(environ []string, name string, readFile func(string) ([]byte, error), opensSecrets bool) string {
	p := &parser{vars: variables(), values: map[string]string{}, readFile: readFile, single: !isOwnVariable(name) && !ClusterMode(environ)}
	base := strings.TrimSuffix(name, fileSuffix)
	i := slices.IndexFunc(p.vars, func(v variable) bool { return v.name == base })
	switch {
	case i < 0:
		return Lookup(environ, name)
	case base != name:
		return p.normalize(fileVariable(p.vars[i]), Lookup(environ, name))
	case p.vars[i].secret && !opensSecrets:
		return p.normalize(p.vars[i], Lookup(environ, name))
	}
	p.vars, p.cfg.resolved = p.vars[i:i+1], map[string]bool{}
	p.readEnvironment(environ)
	return p.values[name]
}

// lookupClean is the cleaned value of a variable that is needed before there is a Config.
func lookupClean(environ []string, name string) string {
	return variable{kind: kindPath}.clean(Lookup(environ, name))
}
