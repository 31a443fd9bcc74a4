// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
)

// ReadFile reads a file whose path is absolute, or relative to the project's directory.
type ReadFile func(path string) ([]byte, error)

// Variables are the values for ${NAME}.
type Variables map[string]string

// Text is a string of a compose file.
type Text struct {
	Raw   string // as another compose file must write it to mean the same
	Value string // a variable that has neither a value nor a default stays ${NAME}: the user's shell may set it
}

// Literal returns the Text that means exactly this value.
func Literal(value string) Text { return Text{strings.ReplaceAll(value, "$", "$$"), value} }

// Unset returns the name of the first variable that has stayed in a value, or "".
func Unset(value string) string {
	if found := regexp.MustCompile(`\$\{(\w+)\}`).FindStringSubmatch(value); found != nil {
		return found[1]
	}
	return ""
}

// ReadVariables returns those of the project's .env, overridden by those of the shell.
func ReadVariables(read ReadFile, shell Variables) (Variables, error) {
	all := Variables{}
	file, err := shell.ReadEnvFile(read, ".env")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	maps.Copy(all, file)
	maps.Copy(all, shell)
	return all, nil
}

// ReadEnvFile reads a file of NAME=VALUE lines, which may refer to these variables.
func (v Variables) ReadEnvFile(read ReadFile, name string) (Variables, error) {
	text, err := read(name)
	if err != nil {
		return nil, err
	}
	values, err := dotenv.ParseWithLookup(bytes.NewReader(text), func(name string) (string, bool) {
		value, set := v[name]
		return value, set
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return values, nil
}

func (v Variables) expand(raw string) (Text, error) {
	value, err := template.Substitute(raw, func(name string) (string, bool) {
		if value, set := v[name]; set {
			return value, true
		}
		if optional := regexp.MustCompile(`\$\{` + regexp.QuoteMeta(name) + `:?[-+]`); optional.MatchString(raw) {
			return "", false
		}
		return "${" + name + "}", true
	})
	if _, invalid := errors.AsType[*template.InvalidTemplateError](err); invalid { // its text may quote a password
		err = errors.New("a ${ begins no variable: write $$ for a dollar sign")
	}
	return Text{raw, value}, err
}
