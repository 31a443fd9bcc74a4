// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// pg_hba.conf and pg_ident.conf may name other files. The replicated value then has the rules that result, and ends with a
// comment that holds the files (PROTOCOL 21.9). So it is a valid file by itself, which can be checked, listed and compared.
//
// expand resolves include directives and @file lists, expansion.value packs the result, and unpack gets the files back,
// so that every node can write them as the user has arranged them. Only shared files travel: those in the data
// directory that are neither mounted nor symbolic links. Any other stays a name, which each node resolves for itself.
// Names and contents pass through ToText, because JSON can hold only UTF-8.

const (
	sourcesMark = "# pgquorum made these rules from: "
	mainFile    = "." // the name of pg_hba.conf or pg_ident.conf itself

	maxIncludeDepth = 10   // as in Postgres
	maxIncludes     = 1000 // a cycle may branch
)

// ruleSource has files by their names, which are absolute or relative to the directory of the main file.
type ruleSource interface {
	read(name string, optional bool) (text string, ok bool)
	list(dir string) (names []string, ok bool)
}

// ruleFiles is the content of files by name. The name of a directory ends with a slash.
type ruleFiles map[string]string

func (r ruleFiles) read(name string, _ bool) (string, bool) {
	text, ok := r[name]
	return text, ok
}

func (r ruleFiles) list(dir string) (names []string, ok bool) {
	for name := range r {
		if filepath.Dir(name) == dir && name != dir+"/" {
			names = append(names, filepath.Base(name))
		}
	}
	_, ok = r[dir+"/"]
	return names, ok
}

// nodeRules is the ruleSource of a node's files.
type nodeRules struct {
	files      *Files
	main       string
	sharedOnly bool // other files count as unreadable, so their names stay in the rules
}

func (n nodeRules) path(name string) string {
	if name == mainFile {
		return n.main
	}
	return beside(n.main, FromText(name))
}

func (n nodeRules) read(name string, optional bool) (string, bool) {
	if n.sharedOnly && !n.files.Shared(n.path(name)) {
		return "", false
	}
	text, err := n.files.ReadFile(n.path(name))
	return ToText(string(text)), err == nil || (optional && errors.Is(err, fs.ErrNotExist))
}

func (n nodeRules) list(dir string) ([]string, bool) {
	path := beside(n.main, FromText(dir))
	if n.sharedOnly && !n.files.Shared(path) {
		return nil, false
	}
	names, err := n.files.List(path)
	return names, err == nil
}

// beside resolves a name that a file contains.
func beside(file, name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(filepath.Dir(file), name)
}

// place is an index into the result of splitRules for a file.
type place struct {
	file string
	part int
}

type placedRule struct {
	text, written string // with the names from its @files, and as in its file
	at, top       place  // its line, and the line of the main file that leads to it
}

// expansion is a main file with the files that it names in their places. A name that cannot be read stays as it is.
type expansion struct {
	rules []placedRule
	used  ruleFiles // all that was read, with the main file

	source     ruleSource
	directives bool // this Postgres has include directives in these files
	reads      int  // counted against maxIncludes
}

func expand(source ruleSource, main string, directives bool) *expansion {
	x := &expansion{source: source, directives: directives, used: ruleFiles{mainFile: main}}
	x.rules = x.rulesOf(mainFile, main, 0)
	return x
}

// A token is one name, perhaps quoted. A field is a list of tokens with commas between them.
const tokenSyntax = `(?:"[^"]*"?|[^ ,"])+`

var (
	ruleToken = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(tokenSyntax) })
	ruleField = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(tokenSyntax + `(?:,[ ,]*` + tokenSyntax + `)*`) })
)

func unquote(token string) string { return strings.ReplaceAll(token, `"`, "") }

func (x *expansion) rulesOf(file, text string, depth int) (rules []placedRule) {
	parts, indexes := splitRules(text)
	for _, i := range indexes {
		here, rule := place{file, i}, cluster.ConfigRules(parts[i])[0]
		var found []placedRule
		if f := ruleField().FindAllString(rule, -1); len(f) == 2 && x.directives && IsDirective(unquote(f[0])) {
			found = x.include(here, unquote(f[0]), beside(file, unquote(f[1])), depth+1)
		} else {
			listed := ruleField().ReplaceAllStringFunc(rule, func(field string) string { return x.withLists(file, field, depth+1) })
			found = []placedRule{{text: listed, at: here}}
		}
		for _, r := range found {
			r.top = here
			if r.at == here {
				r.written = rule
			}
			rules = append(rules, r)
		}
	}
	return rules
}

// read returns "" for a file without rules, so that it is the same as a missing one.
func (x *expansion) read(name string, optional bool, depth int) (string, bool) {
	x.reads++
	if depth > maxIncludeDepth || x.reads > maxIncludes || name == mainFile {
		return "", false
	}
	text, ok := x.source.read(name, optional)
	if len(cluster.ConfigRules(text)) == 0 {
		text = ""
	}
	return text, ok
}

func (x *expansion) include(at place, directive, name string, depth int) (rules []placedRule) {
	var ok bool
	files := ruleFiles{}
	if directive == "include_dir" {
		files, ok = x.readDir(name, depth)
	} else {
		files[name], ok = x.read(name, directive == "include_if_exists", depth)
	}
	if !ok {
		return []placedRule{{text: directive + " " + conf.HBAQuote(name), at: at}}
	}
	maps.Copy(x.used, files)
	for _, file := range slices.Sorted(maps.Keys(files)) {
		rules = append(rules, x.rulesOf(file, files[file], depth)...)
	}
	return rules
}

func (x *expansion) readDir(dir string, depth int) (ruleFiles, bool) {
	names, ok := x.source.list(dir)
	files := ruleFiles{dir + "/": ""}
	for _, name := range slices.DeleteFunc(names, notIncluded) {
		name = filepath.Join(dir, ToText(name))
		text, readable := x.read(name, false, depth)
		ok = ok && readable
		if text != "" {
			files[name] = text
		}
	}
	return files, ok
}

// notIncluded reports whether include_dir skips a file.
func notIncluded(name string) bool {
	return strings.HasPrefix(name, ".") || !strings.HasSuffix(name, ".conf")
}

// withLists replaces each @file in a field by the names in that file.
func (x *expansion) withLists(file, field string, depth int) string {
	if !strings.Contains(field, "@") {
		return field
	}
	var tokens []string
	for _, token := range ruleToken().FindAllString(field, -1) {
		if len(token) < 2 || token[0] != '@' {
			tokens = append(tokens, token)
			continue
		}
		name := beside(file, unquote(token[1:]))
		text, ok := x.read(name, false, depth)
		if !ok {
			tokens = append(tokens, "@"+conf.HBAQuote(name))
			continue
		}
		x.used[name] = text
		for _, r := range x.rulesOf(name, text, depth) {
			tokens = append(tokens, ruleToken().FindAllString(r.text, -1)...)
		}
	}
	return strings.Join(tokens, ",")
}

// flat is one file with the same effect.
func (x *expansion) flat() string {
	if len(x.used) == 1 {
		return x.used[mainFile]
	}
	var b strings.Builder
	for _, r := range x.rules {
		b.WriteString(r.text + "\n")
	}
	return b.String()
}

// value is what the cluster stores.
func (x *expansion) value() string {
	if len(x.used) == 1 {
		return x.flat()
	}
	sources, _ := json.Marshal(x.used) // strings: it cannot fail
	return x.flat() + sourcesMark + string(sources) + "\n"
}

func (r ruleFiles) expand() *expansion { return expand(r, r[mainFile], true) }

// unpack reverses value. If somebody has changed the rules, they count, and not the files that they came from.
func unpack(value string) ruleFiles {
	var files ruleFiles
	if _, sources, ok := strings.Cut(value, sourcesMark); ok && json.Unmarshal([]byte(sources), &files) == nil && files.expand().value() == value {
		return files
	}
	return ruleFiles{mainFile: value}
}

// addsSources reports whether value is base, which an older release has stored, with the files that it names.
func addsSources(k cluster.ConfigKey, base, value *string) bool {
	return !k.IsSetting() && hasSources(value) && !hasSources(base) && cluster.SameValue(k, base, new(unpack(*value)[mainFile]))
}

func hasSources(value *string) bool { return value != nil && len(unpack(*value)) > 1 }

func (f *Files) expandRules(file cluster.ConfigFile) (*expansion, error) {
	content, err := f.ReadFile(f.Paths[file])
	return expand(nodeRules{f, f.Paths[file], true}, ToText(textfile.Decode(content)), !f.NoRuleIncludes), err
}

// Text reads pg_hba.conf or pg_ident.conf as the cluster stores it, with the files in the data directory that it names.
func (f *Files) Text(file cluster.ConfigFile) (string, error) {
	x, err := f.expandRules(file)
	if f.OwnIncludes {
		return x.used[mainFile], err
	}
	return x.value(), err
}

// FlatRules returns a file that has the effect of this text at that path, and needs no other.
func (f *Files) FlatRules(path, text string) string {
	text = textfile.Decode(text)
	for line := range strings.Lines(text) { // called every second, and most files name no other
		if line[0] != '#' && (strings.Contains(line, "include") || strings.Contains(line, "@")) {
			return FromText(expand(nodeRules{f, path, false}, ToText(text), !f.NoRuleIncludes).flat())
		}
	}
	return text
}

// setRules writes a value of the cluster. A file that is mounted on this node stays its own.
func (f *Files) setRules(file cluster.ConfigFile, value string) {
	node, files := nodeRules{f, f.Paths[file], true}, unpack(value)
	f.change(node.main, FromText(files[mainFile]))
	for name, text := range files {
		dir, isDir := strings.CutSuffix(name, "/")
		if !isDir {
			node.write(name, text)
			continue
		}
		// The directory of an include_dir must exist, and must yield no other rules than the cluster's. Writing a file
		// creates it, and Postgres skips one whose name begins with a dot.
		present, exists := node.list(dir)
		if !exists {
			node.write(name+".keep", "")
		}
		for _, other := range slices.DeleteFunc(present, notIncluded) {
			if other = name + ToText(other); files[other] == "" {
				node.write(other, "")
			}
		}
	}
}

// write changes a file. The lines of one that is to be empty stay as comments.
func (n nodeRules) write(name, text string) {
	old, exists := n.read(name, false)
	if !n.files.Shared(n.path(name)) || (exists && (old == text || (text == "" && len(cluster.ConfigRules(old)) == 0))) {
		return
	}
	if text == "" && exists {
		text = "#" + strings.ReplaceAll(strings.TrimSuffix(old, "\n"), "\n", "\n#") + "\n"
	}
	n.files.change(n.path(name), FromText(text))
}

// repairRules decodes the included files, which Postgres reads itself.
func (f *Files) repairRules(file cluster.ConfigFile) {
	x, _ := f.expandRules(file) // no file, no includes
	for name := range x.used {
		if name != mainFile {
			f.decode(beside(f.Paths[file], FromText(name)))
		}
	}
}
