// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The cluster replicates its configuration as keys and values: a key is one setting in one file, or all of pg_hba.conf
// or pg_ident.conf. This file translates between those and a node's files. It reads them as Postgres does, with their
// includes, and writes a change into the line that has the setting, so that the user's comments and layout survive.
//
// Only a shared file is replicated: one in the data directory that is neither mounted nor a symbolic link.
// Every other file is the node's own (PROTOCOL 21.1).

// Files are a node's configuration files, with changes that exist only in memory.
type Files struct {
	Source conf.Source
	Paths  map[cluster.ConfigFile]string // of the files in use
	Shared func(path string) bool        // it is in the data directory, and no mount or link

	OwnIncludes    bool // the files that pg_hba.conf and pg_ident.conf include are not replicated yet
	NoRuleIncludes bool // this Postgres has no include directives in pg_hba.conf and pg_ident.conf

	Changed map[string]string // new content by path
}

// Copy returns files that can be changed independently.
func (f *Files) Copy() *Files {
	c := *f
	c.Changed = maps.Clone(f.Changed)
	return &c
}

// ReadFile implements conf.Source.
func (f *Files) ReadFile(path string) ([]byte, error) {
	if text, ok := f.Changed[path]; ok {
		return []byte(text), nil
	}
	return f.Source.ReadFile(path)
}

// List implements conf.Source.
func (f *Files) List(dir string) ([]string, error) { return f.Source.List(dir) }

func (f *Files) change(path, text string) {
	if f.Changed == nil {
		f.Changed = map[string]string{}
	}
	f.Changed[path] = text
}

// Line is a line of postgresql.conf or postgresql.auto.conf that has an effect.
type Line struct {
	guc.Setting        // for an include that stays one, Name is the whole directive
	Path        string // of its file
	Number      int    // from 1
	Text        string
	Shared      bool  // its file is shared, and so is each file that includes it
	Directive   bool  // an include of something that is not shared, or cannot be read
	Invalid     bool  // a syntax error
	Missing     error // the directive names a file that cannot be read
}

// Lines lists the lines of a settings file in the order in which Postgres reads them. Included files in the data
// directory count as a part of the file. Other includes are the node's own, and only their directive is replicated.
func (f *Files) Lines(file cluster.ConfigFile) ([]Line, error) {
	path := f.Paths[file]
	lines, err := f.linesOf(path, f.Shared(path), 0)
	if file == cluster.FileAuto && errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return lines, err
}

func (f *Files) linesOf(path string, shared bool, depth int) (lines []Line, err error) {
	const maxDepth = 10 // as in Postgres
	if depth > maxDepth {
		return nil, fmt.Errorf("read %s: includes nest deeper than %d", path, maxDepth)
	}
	content, err := f.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for i, text := range strings.Split(string(content), "\n") {
		l := Line{Path: path, Number: i + 1, Text: text, Shared: shared}
		switch settings, bad := conf.Parse(text); {
		case len(bad) > 0 || (len(settings) > 0 && lacksQuotes(text, settings[0].Value)):
			l.Invalid = true
			lines = append(lines, l)
		case len(settings) == 0:
		case IsDirective(settings[0].Name):
			l.Setting = settings[0]
			lines = append(lines, f.included(l, depth)...)
		default:
			l.Setting = settings[0]
			lines = append(lines, l)
		}
	}
	return lines, nil
}

// plainValue matches a word or a number, and dottedName the one kind of word that Postgres takes only as a name.
var (
	plainValue = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([^-+.:/\d][^+]*|[-+]?((\d+|0x[[:xdigit:]]+)[a-zA-Z]*|\d*\.\d*([eE][-+]?\d+)?))$`)
	})
	dottedName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[^-+.:/\d][^-+.:/]*\.[^-+.:/\d][^-+.:/]*$`) })
)

// lacksQuotes reports whether a line that conf.Parse reads is a syntax error to Postgres, such as one with 0.0.0.0.
func lacksQuotes(line, value string) bool {
	line, _, _ = strings.Cut(line, "#")
	return !strings.Contains(line, "'") && (!plainValue().MatchString(value) || dottedName().MatchString(value))
}

// IsDirective reports whether a name, or the name of a key, is that of an include directive.
func IsDirective(name string) bool {
	first, _, _ := strings.Cut(name, " ")
	return first == "include" || first == "include_if_exists" || first == "include_dir"
}

// included returns the lines that a directive stands for.
func (f *Files) included(l Line, depth int) (lines []Line) {
	target := beside(l.Path, l.Value)
	paths, shared := []string{target}, l.Shared && f.Shared(target)
	var err error
	if l.Name == "include_dir" {
		paths, err = f.List(target)
		paths = slices.DeleteFunc(paths, notIncluded)
		slices.Sort(paths)
		for i := range paths {
			paths[i] = filepath.Join(target, paths[i])
		}
	}
	for _, path := range paths {
		more, failed := f.linesOf(path, shared && f.Shared(path), depth+1)
		lines, err = append(lines, more...), errors.Join(err, failed)
	}
	if l.Name == "include_if_exists" {
		err = nil
	}
	if shared && err == nil {
		return lines
	}
	l.Setting, l.Directive, l.Missing = guc.Setting{Name: l.Name + " " + conf.Quote(l.Value)}, true, err
	return append([]Line{l}, lines...)
}

// replicated reports whether a line belongs to the cluster's configuration. A value of ALTER SYSTEM that would stop
// replication does not, because the node removes it again.
func (l *Line) replicated(file cluster.ConfigFile) bool {
	return l.Shared && !l.Invalid && guc.IsReplicated(l.Name) && (file != cluster.FileAuto || !guc.BlocksReplication(l.Name, l.Value))
}

// Mounted lists the files that are the node's own as a whole.
func (f *Files) Mounted() []cluster.ConfigFile {
	return slices.DeleteFunc(slices.Clone(allFiles), func(file cluster.ConfigFile) bool { return f.Shared(f.Paths[file]) })
}

// Values reads what is replicated of the files. A pg_hba.conf or pg_ident.conf that cannot be read is left out.
func (f *Files) Values() (cluster.ConfigValues, error) {
	values := cluster.ConfigValues{}
	for _, file := range allFiles {
		switch {
		case !f.Shared(f.Paths[file]):
		case file == cluster.FileHBA || file == cluster.FileIdent:
			if text, err := f.Text(file); err == nil {
				values[file.Key("")] = text
			}
		default:
			lines, err := f.Lines(file)
			if err != nil {
				return nil, err
			}
			for _, l := range lines {
				if l.replicated(file) {
					values[file.Key(ToText(l.Name))] = ToText(l.Value)
				}
			}
		}
	}
	return values, nil
}

// TakenBackMark begins a line that was commented out because Postgres refused it.
const TakenBackMark = "# taken back by pgquorum: "

// Apply changes the files, and as little of them as it can. keep: what it replaces stays as a comment.
func (f *Files) Apply(edits cluster.ConfigEdits, keep bool) error {
	for _, k := range slices.Sorted(maps.Keys(edits)) {
		switch value := edits[k]; {
		case k.IsSetting():
			if err := f.set(k, value, keep); err != nil {
				return err
			}
		case value != nil:
			f.setRules(k.File(), *value)
		}
	}
	return nil
}

// Undo reverses changes that were written: to the letter, or by edits if somebody has changed a file since.
func (f *Files) Undo(written, original map[string]string, edits cluster.ConfigEdits) error {
	for path, text := range written {
		if now, _ := f.ReadFile(path); string(now) != text {
			return f.Apply(edits, false)
		}
	}
	f.Changed = original
	return nil
}

// set gives a setting a value in its last line, or in an added one. A nil value removes all its lines.
func (f *Files) set(k cluster.ConfigKey, value *string, keep bool) error {
	file, name := k.File(), FromText(k.Name())
	lines, err := f.Lines(file)
	if err != nil {
		return err
	}
	line := ""
	switch {
	case value != nil && IsDirective(name):
		line = name + "\n"
	case value != nil:
		line = conf.Line(name, FromText(*value))
	}
	// From the end: the last line counts, and line numbers before it stay valid.
	for _, l := range slices.Backward(lines) {
		if l.Name != name || !l.Shared {
			continue
		}
		old := ""
		switch {
		case file == cluster.FileAuto: // the next ALTER SYSTEM would drop a comment
		case keep:
			old = TakenBackMark + l.Text + "\n"
		case value == nil:
			old = "#" + l.Text + "\n"
		}
		f.replaceLine(l, old+line)
		if value != nil {
			return nil
		}
	}
	if value != nil {
		f.add(file, lines, line)
	}
	return nil
}

// add adds a line at the end of a file, but before the node's own includes, which thus take precedence.
func (f *Files) add(file cluster.ConfigFile, lines []Line, line string) {
	path := f.Paths[file]
	if i := slices.IndexFunc(lines, func(l Line) bool { return l.Directive && l.Path == path }); i >= 0 && !IsDirective(line) {
		f.replaceLine(lines[i], line+lines[i].Text+"\n")
		return
	}
	f.Append(file, line)
}

// Append adds text to the end of a file.
func (f *Files) Append(file cluster.ConfigFile, text string) {
	content, _ := f.ReadFile(f.Paths[file]) // only postgresql.auto.conf can be missing
	if len(content) > 0 && !strings.HasSuffix(string(content), "\n") {
		text = "\n" + text
	}
	f.change(f.Paths[file], string(content)+text)
}

func (f *Files) replaceLine(l Line, with string) {
	content, _ := f.ReadFile(l.Path) // it has just been read
	lines := strings.SplitAfter(string(content), "\n")
	if l.Number <= len(lines) {
		lines[l.Number-1] = with
		f.change(l.Path, strings.Join(lines, ""))
	}
}

// decode rewrites a file that has a byte order mark or is in UTF-16, since Postgres reads neither.
func (f *Files) decode(path string) {
	content, _ := f.ReadFile(path) // it has just been read
	if text := textfile.Decode(content); text != string(content) {
		f.change(path, text)
	}
}

// Repair decodes the shared files, and comments out lines with syntax errors, which it returns. A setting that has no
// line left gets its former value.
func (f *Files) Repair(former cluster.ConfigValues) (invalid []Line) {
	f.repairRules(cluster.FileHBA)
	f.repairRules(cluster.FileIdent)
	for _, file := range []cluster.ConfigFile{cluster.FileConf, cluster.FileAuto} {
		lines, _ := f.Lines(file) // Values reports that
		for _, l := range lines {
			if l.Number == 1 && l.Shared { // a byte order mark makes that line invalid, so it is listed
				f.decode(l.Path)
			}
		}
		lines, _ = f.Lines(file)
		for _, l := range lines {
			if text, found := strings.CutPrefix(l.Text, textfile.Mark); found && l.Shared {
				f.replaceLine(l, text+"\n")
			}
		}
		lines, _ = f.Lines(file)
		for _, l := range slices.Backward(lines) {
			if l.Invalid && l.Shared {
				f.replaceLine(l, TakenBackMark+l.Text+"\n"+formerLine(file, l, lines, former))
				invalid = append(invalid, l)
			}
		}
	}
	return invalid
}

// formerLine returns a line with the former value of the setting that an invalid line seems to name, or "" if it had
// none or still has a valid line.
func formerLine(file cluster.ConfigFile, invalid Line, all []Line, former cluster.ConfigValues) string {
	name := strings.ToLower(strings.TrimSpace(invalid.Text))
	name = name[:strings.IndexAny(name+"=", " \t=")]
	value := former.Get(file.Key(name))
	if name == "" || value == nil || slices.ContainsFunc(all, func(l Line) bool { return l.Name == name && l.Shared }) {
		return ""
	}
	return conf.Line(name, FromText(*value))
}

// byteRunes is a block of Unicode's private use area, which stands for bytes that are not UTF-8. JSON would replace them.
const byteRunes = 0x10ff00

// ToText makes the content of a file valid UTF-8, reversibly.
func ToText(raw string) string {
	if utf8.ValidString(raw) {
		return raw
	}
	var b strings.Builder
	for raw != "" {
		r, size := utf8.DecodeRuneInString(raw)
		if r == utf8.RuneError && size == 1 {
			r = byteRunes + rune(raw[0])
		}
		b.WriteRune(r)
		raw = raw[size:]
	}
	return b.String()
}

// FromText reverses ToText.
func FromText(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r >= byteRunes+utf8.RuneSelf {
			b.WriteByte(byte(r - byteRunes))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
