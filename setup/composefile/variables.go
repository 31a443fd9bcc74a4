// SPDX-License-Identifier: Apache-2.0

package composefile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"

	"github.com/pgquorum/pgquorum/internal/textfile"
)

// Compose replaces ${NAME} from the user's shell and from .env. `pgquorum init` runs in a container, and may not see
// that shell, so a variable without a value here may have one later. It therefore stays in the text as ${NAME}, instead
// of becoming empty. The files that init writes repeat the references and not the values, so Text keeps both.

// ReadFile reads a file whose path is absolute, or relative to the project's directory.
type ReadFile func(path string) ([]byte, error)

// Recording returns a ReadFile that adds each file that it has read to a list.
func Recording(read ReadFile, names *[]string) ReadFile {
	return func(name string) ([]byte, error) {
		text, err := read(name)
		if err == nil {
			*names = append(*names, name)
		}
		return text, err
	}
}

// Decoding returns a ReadFile that gives the text of a file, however an editor has saved it.
func Decoding(read ReadFile) ReadFile {
	return func(name string) ([]byte, error) {
		content, err := read(name)
		return []byte(textfile.Decode(content)), err
	}
}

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

// EnvFilesVariable stands for the options --env-file of docker compose. Commas separate its files.
const EnvFilesVariable = "COMPOSE_ENV_FILES"

// EnvFiles returns the files that the variables of a shell put in the place of .env.
func (v Variables) EnvFiles() []string {
	return strings.FieldsFunc(v[EnvFilesVariable], func(r rune) bool { return r == ',' })
}

// ReadVariables returns those of the project's .env, overridden by those of the shell.
func ReadVariables(read ReadFile, shell Variables) (Variables, error) {
	return shell.overFiles(read, ".", shell.EnvFiles())
}

// ReadEnvFile reads a file of NAME=VALUE lines, which may refer to these variables.
func (v Variables) ReadEnvFile(read ReadFile, name string) (Variables, error) {
	text, err := Decoding(read)(name)
	if err != nil {
		return nil, err
	}
	defined, err := dotenv.ParseWithLookup(bytes.NewReader(text), func(name string) (string, bool) { return v.lookup(name, string(text)) })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	// The first pass only tells which variables the file defines. In the second, those are reported as not found, so
	// that the parser takes the file's own value. Only the others may stay in the values as ${NAME}.
	return dotenv.ParseWithLookup(bytes.NewReader(text), func(name string) (string, bool) {
		_, set := v[name]
		if _, own := defined[name]; own && !set {
			return "", false
		}
		return v.lookup(name, string(text))
	})
}

// lookup keeps a variable that is not set as ${NAME}, unless the text that refers to it says what to use then.
func (v Variables) lookup(name, text string) (value string, found bool) {
	if value, set := v[name]; set {
		return value, true
	}
	if optional := regexp.MustCompile(`\$\{` + regexp.QuoteMeta(name) + `:?[-+]`); optional.MatchString(text) {
		return "", false
	}
	return "${" + name + "}", true
}

func (v Variables) expand(raw string) (Text, error) {
	value, err := template.Substitute(raw, func(name string) (string, bool) { return v.lookup(name, raw) })
	if _, invalid := errors.AsType[*template.InvalidTemplateError](err); invalid { // its text may quote a password
		err = errors.New("a ${ begins no variable: write $$ for a dollar sign")
	}
	return Text{raw, value}, err
}
