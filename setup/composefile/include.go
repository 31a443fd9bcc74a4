// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// A compose file can include others, which bring their own directory and env files. That matters to `pgquorum init
// --from`, whose nodes inherit from the user's Postgres service by `extends`. Compose reads an extended file without
// what its include has added, so the nodes could silently get other values or paths. Such a service is marked
// Uninheritable, with the remedy.

// isRemote reports whether the path of an included file or of a build context is a URL.
func isRemote(name string) bool {
	return strings.Contains(name, "://") || strings.HasPrefix(name, "git@") || strings.HasPrefix(name, "github.com/")
}

// include merges an entry of the top-level include, whose files have a directory and variables of their own.
func (p *Project) include(d *decoder, entry yaml.Node) {
	fields := d.longForm(entry, "path")
	var files []string
	for _, name := range d.values(fields["path"]) {
		if variable := Unset(name); variable != "" {
			d.fail(entry, fmt.Errorf("the included file depends on %s, and init cannot see your shell: set it in .env, or pass it with docker run -e %[1]s", variable))
			return
		}
		if !isRemote(name) {
			files = append(files, d.path(name))
		}
	}
	if len(files) == 0 || slices.Contains(p.included, files[0]) { // several files may include the same one
		return
	}
	p.included = append(p.included, files[0])
	inner := *d
	inner.dir = path.Dir(files[0])
	if dir := d.value(fields["project_directory"]); dir != "" {
		inner.dir = d.path(dir)
	}
	var envFiles []string
	for _, name := range d.values(fields["env_file"]) {
		envFiles = append(envFiles, d.path(name))
	}
	var err error
	inner.variables, err = d.variables.overFiles(Recording(d.read, &p.VariableFiles), inner.dir, envFiles)
	if err == nil {
		err = p.load(inner, files)
	}
	d.fail(entry, err)
}

// overFiles adds the variables of env files, of which later ones win, to those that are set. Without files, it reads the
// .env of a directory, if there is one.
func (v Variables) overFiles(read ReadFile, dir string, files []string) (Variables, error) {
	optional := len(files) == 0
	if optional {
		files = []string{path.Join(dir, ".env")}
	}
	all := Variables{}
	maps.Copy(all, v)
	for _, file := range files {
		values, err := all.ReadEnvFile(read, file)
		if optional && errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return nil, err
		}
		maps.Copy(all, values)
		maps.Copy(all, v) // what was set before wins over every file
	}
	return all, nil
}

// checkVariables fails if a file uses variables that only an include gives it. Compose expands the whole file again for a
// service that extends one in it, and then has only the project's.
func (d *decoder) checkVariables(text []byte) error {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(d.variables)) {
		_, everywhere := d.projectVariables[name]
		// $NAME or ${NAME, but not $$NAME; or NAME without a value, as in an environment that passes it on.
		referenceOrBareName := fmt.Sprintf(`(?m)(^|[^$])\$\{?%[1]s\b|\b%[1]s["']?:?[ \t\r]*($|[],}#])`, regexp.QuoteMeta(name))
		if !everywhere && regexp.MustCompile(referenceOrBareName).Match(text) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("only the include of %s sets %s: copy that from its env file to the project's .env", d.file, strings.Join(names, ", "))
}

// inheritedPath resolves a path that a service passes on to one that extends it. For that one, Compose begins at the
// directory of the file, which is not always where it begins for the service itself.
func (s *Service) inheritedPath(d *decoder, name string) string {
	dir := cmp.Or(d.dir, ".")
	if isRelative(name) && dir != path.Dir(d.file) {
		s.Uninheritable = fmt.Errorf("its path %s would begin at the directory of %s: move that file to %s/, and name it there", name, d.file, dir)
	}
	return d.path(name)
}
