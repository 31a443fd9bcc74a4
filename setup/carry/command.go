// SPDX-License-Identifier: Apache-2.0

package carry

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/bounded"
)

const usage = "usage: pgquorum carry FROM ONTO OUT [KNOWN...] <LIST (the deploy script runs it)"

// Run is `pgquorum carry`, which comes with the script that runs it. Its arguments are directories with copies of the project. It
// writes to OUT the files of ONTO with the database's part of FROM. If there are KNOWN copies, it replaces only what one of those has.
//
// The list has a line "uses SECTION NAME" for each Entry, and "ROLE PATH" for each File.
func Run(args []string, list io.Reader, stdout io.Writer) error {
	if len(args) < 3 {
		return errors.New(usage)
	}
	project, err := readList(list)
	if err != nil {
		return err
	}
	var copies []Copy
	for _, dir := range slices.Concat(args[:2], args[3:]) {
		files, err := project.read(dir)
		if err != nil {
			return err
		}
		copies = append(copies, files)
	}
	from, onto, known := copies[0], copies[1], copies[2:]
	result, err := project.Carry(from, onto)
	if err != nil {
		return err
	}
	if edits := result.Replaces(onto, known); len(known) > 0 && len(edits) > 0 {
		return fmt.Errorf("%s was edited on the machine, in %s, which the database uses. Make that equal on both, and deploy it before other changes",
			filepath.Join(args[1], edits[0].File.Path), namesIn(edits[0].File, edits))
	}
	for _, file := range project.Files {
		if names := namesIn(file, result.Withheld); names != "" {
			fmt.Fprintf(stdout, "keeps its own %s in %s. If the database needs one of them, name it under environment.\n", names, filepath.Base(file.Path))
		}
	}
	return write(args[2], result.Files)
}

func namesIn(file File, changes []Change) string {
	var names []string
	for _, c := range changes {
		if c.File == file {
			names = append(names, c.Name)
		}
	}
	return strings.Join(names, ", ")
}

func readList(list io.Reader) (p Project, err error) {
	text, err := io.ReadAll(list)
	if err != nil {
		return p, err
	}
	for line := range strings.Lines(string(text)) {
		kind, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		switch role := Role(kind); {
		case kind == "uses":
			section, name, _ := strings.Cut(name, " ")
			p.Entries = append(p.Entries, Entry{section, name})
		case slices.Contains([]Role{Compose, Variables, Environment, Own}, role) && filepath.IsLocal(name):
			p.Files = append(p.Files, File{name, role})
		default:
			return p, fmt.Errorf("the list has the line %q\n%s", line, usage)
		}
	}
	return p, nil
}

func (p Project) read(dir string) (Copy, error) {
	files := Copy{}
	for _, file := range p.Files {
		text, err := bounded.ReadSettingFile(filepath.Join(dir, file.Path))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		files[file.Path] = string(text)
	}
	return files, nil
}

// write keeps the files private, because they have passwords.
func write(dir string, files Copy) error {
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
