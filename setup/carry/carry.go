// SPDX-License-Identifier: Apache-2.0

package carry

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/setup/composetext"
)

// Role says what a file is to the database.
type Role string

// The roles.
const (
	Compose     Role = "compose"     // a compose file of the user
	Variables   Role = "variables"   // it has values for ${NAME}, as .env does
	Environment Role = "environment" // an env_file of the database that also serves Compose or another service
	Own         Role = "own"         // only the database uses it, so it is copied whole; but it may refer to variables
)

// File is one that Compose reads.
type File struct {
	Path string
	Role Role
}

// Copy has the text of a project's files, by their paths. It lacks those that do not exist.
type Copy map[string]string

// Project is what all copies have in common.
type Project struct {
	Entries []Entry // the database's services, and the volumes, networks, secrets and configs that those use
	Files   []File
}

// Entry is a name in a top-level section of the compose files, such as db in services.
type Entry struct{ Section, Name string }

// Result is a copy that has got the database's part of another.
type Result struct {
	Files   Copy // those that both copies have, except the database's own
	Changes []Change
	// Withheld are variables of an Environment that differ, and were taken for the application's by their names.
	Withheld []Change
}

// Change is an entry of a compose file or a variable that differs between the copies.
type Change struct {
	File File
	Name string // such as services.db or DB_PASSWORD

	// valueIn reads it from a text of that file. Values are equal if they mean the same, and empty if absent.
	valueIn func(text string) string
}

func (c Change) valueOf(files Copy) string { return c.valueIn(textfile.Decode(files[c.File.Path])) }

func (c Copy) decoded() Copy {
	texts := Copy{}
	for path, content := range c {
		texts[path] = textfile.Decode(content)
	}
	return texts
}

// Carry gives the copy onto the database's part of the copy from. Its files keep their encoding.
func (p Project) Carry(from, onto Copy) (Result, error) {
	from = from.decoded()
	needed, err := p.findPart(from)
	if err != nil {
		return Result{}, err
	}
	result := Result{Files: Copy{}}
	for _, file := range p.Files {
		source, inSource := from[file.Path]
		target, inTarget := onto[file.Path]
		if !inSource || !inTarget || file.Role == Own {
			continue
		}
		carry := result.carryVariables
		if file.Role == Compose {
			carry = result.carryEntries
		}
		edited, err := carry(file, needed, source, textfile.Decode(target))
		if err != nil {
			return Result{}, fmt.Errorf("%s: %w", file.Path, err)
		}
		result.Files[file.Path] = textfile.EncodeLike(target, edited)
	}
	return result, nil
}

// Replaces returns the changes that replace a value of the copy onto that none of the known copies has. Somebody has edited those.
func (r Result) Replaces(onto Copy, known []Copy) (edits []Change) {
	for _, c := range r.Changes {
		replaced := c.valueOf(onto)
		isKnown := slices.ContainsFunc(known, func(earlier Copy) bool { return c.valueOf(earlier) == replaced })
		if !isKnown {
			edits = append(edits, c)
		}
	}
	return edits
}

// errEntangled ends an edit whose result does not mean what it should, as when an anchor has moved behind its alias.
var errEntangled = errors.New("the database's lines do not fit among the others of this copy: make those lines equal on both machines yourself")

func (r *Result) carryEntries(file File, needed part, source, target string) (string, error) {
	from, err := composetext.Parse(source)
	if err != nil {
		return "", err
	}
	onto, err := composetext.Parse(target)
	if err != nil {
		return "", err
	}
	// Anchors come before their aliases, and what has gone comes last. So the text can be parsed after each step.
	places := slices.Concat(needed.placesIn(file.Path, from), needed.placesIn(file.Path, onto))
	edited := onto
	for _, at := range places {
		if from.ValueAt(at) == edited.ValueAt(at) {
			continue
		}
		r.Changes = append(r.Changes, Change{File: file, Name: strings.Join(at.Keys, "."), valueIn: func(text string) string {
			parsed, _ := composetext.Parse(text) // a broken one has no values
			return parsed.ValueAt(at)
		}})
		if edited, err = edited.With(from, at); err != nil {
			return "", fmt.Errorf("%w (%w)", errEntangled, err)
		}
	}
	if edited.Text == target {
		return target, nil
	}
	if !edited.MeansTheSameAt(from, places) || !edited.IsEqualBeside(onto, places) {
		return "", errEntangled
	}
	return edited.Text, nil
}

func (r *Result) carryVariables(file File, needed part, source, target string) (string, error) {
	from, onto := parseEnv(source), parseEnv(target)
	var carried []string
	for _, name := range variableNames(from, onto) {
		change := Change{File: file, Name: name, valueIn: func(text string) string { return parseEnv(text).value(name) }}
		differs := from.value(name) != onto.value(name)
		if !needed.hasVariable(file.Role, name) {
			if differs && file.Role == Environment {
				r.Withheld = append(r.Withheld, change)
			}
			continue
		}
		carried = append(carried, name)
		if differs {
			r.Changes = append(r.Changes, change)
			onto = onto.with(from, name)
		}
	}
	if onto.text != target && !onto.meansTheSame(from, carried) {
		return "", errEntangled
	}
	return onto.text, nil
}
