// SPDX-License-Identifier: Apache-2.0

package past

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
)

// `pgquorum backups --drops` lists dropped tables, and an operator pastes their names into `pgquorum dump --at`. A name
// may have any bytes, in any encoding, and has to survive a terminal, a shell and pg_dump's patterns. This file has
// both sides: it prints such names, and adapts pg_dump's arguments where that would not understand them.

// isPlain reports whether a name needs no quotes, whether in a shell or in a pattern.
func isPlain(name string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool {
		return r != '_' && !unicode.IsDigit(r) && (!unicode.IsLetter(r) || r != unicode.ToLower(r))
	})
}

// namePattern returns the pattern with which pg_dump finds a schema or a table. Wildcards stand for what a terminal must not get,
// and for bytes of an unknown encoding.
func namePattern(name string) string {
	if name == "" {
		return "*"
	}
	var pattern, literal strings.Builder
	endLiteral := func() {
		if text := literal.String(); isPlain(text) {
			pattern.WriteString(text)
		} else {
			pattern.WriteString(`"` + strings.ReplaceAll(text, `"`, `""`) + `"`)
		}
		literal.Reset()
	}
	isUTF8 := utf8.ValidString(name)
	for _, r := range name {
		isASCII := r < utf8.RuneSelf
		if unicode.IsPrint(r) && (isUTF8 || isASCII) {
			literal.WriteRune(r)
			continue
		}
		endLiteral()
		if isASCII {
			pattern.WriteByte('?')
		} else if !strings.HasSuffix(pattern.String(), "*") { // how many characters the bytes are depends on the encoding
			pattern.WriteByte('*')
		}
	}
	endLiteral()
	return pattern.String()
}

// databaseArgument returns the value of -d for a database. Postgres compares these names byte by byte, so one that cannot be
// typed as it is printed is given by its OID.
func databaseArgument(name string, oid uint32) string {
	isAwkward := func(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune("\"\\$`!=:", r) }
	switch {
	case name == "" || !utf8.ValidString(name) || strings.ContainsFunc(name, isAwkward):
		return fmt.Sprint("OID ", oid)
	case isPlain(strings.ReplaceAll(name, "-", "")):
		return name
	}
	return `"` + name + `"`
}

var (
	databaseByOID = regexp.MustCompile(`^(-d|--dbname=)?OID (\d{1,10})$`)
	patternOption = regexp.MustCompile(`^(-[abBcCOsvwWx]*[tTnN]|--(table|exclude)[a-z-]*=?|--schema(=|$))`)
)

// acceptListedNames adapts a run of pg_dump to the names in the list of drops.
func (d *dataDir) acceptListedNames(ctx context.Context, client proc.Spec) (proc.Spec, error) {
	client.Args = slices.Clone(client.Args)
	for i, arg := range client.Args {
		parts := databaseByOID.FindStringSubmatch(arg)
		if parts == nil {
			continue
		}
		names, err := d.selectNames(ctx, "datname", "pg_database WHERE oid::text = '"+parts[2]+"'")
		if err != nil {
			return client, err
		}
		if len(names) == 0 {
			return client, fmt.Errorf("no database had the OID %s at the target: check it with pgquorum backups --drops", parts[2])
		}
		client.Args[i] = parts[1] + "dbname='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(names[0]) + "'"
	}
	if proc.Getenv(client.Env, "PGCLIENTENCODING") != "" || !hasUTF8Pattern(client.Args) {
		return client, nil
	}
	// pg_dump reads patterns in the encoding of the dump, by default that of the database. Its option -E overrides the variable.
	others, err := d.selectNames(ctx, "datname", "pg_database WHERE pg_encoding_to_char(encoding) NOT IN ('UTF8', 'SQL_ASCII', 'MULE_INTERNAL')")
	if len(others) > 0 {
		client.Env = append(client.Env, "PGCLIENTENCODING=UTF8")
	}
	return client, err
}

func (d *dataDir) selectNames(ctx context.Context, column, from string) ([]string, error) {
	out, err := d.QueryAny(ctx, restored.SelectNames(column, from))
	return restored.ParseNames(out), err
}

// hasUTF8Pattern reports whether pg_dump is to match names with characters beyond ASCII.
func hasUTF8Pattern(args []string) bool {
	valueFollows := false
	for _, arg := range args {
		option := patternOption.FindString(arg)
		isPattern := valueFollows || option != ""
		if isPattern && utf8.ValidString(arg) && utf8.RuneCountInString(arg) < len(arg) {
			return true
		}
		valueFollows = option != "" && option == arg
	}
	return false
}
