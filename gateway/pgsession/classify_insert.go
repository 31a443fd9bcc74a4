// SPDX-License-Identifier: Apache-2.0

package pgsession

import "strings"

// If a server is lost after a commit but before its response, the WAL shows the commit, but not the statement's result.
// The gateway can still answer the client if only one result was possible. This file recognises such statements.

// insertsOneRow reports whether a statement is INSERT INTO name [(columns)] VALUES (constants), and nothing more. Unless its
// table interferes (see altersInserts), its only possible result is INSERT 0 1. A function or operator could return a set.
func insertsOneRow(sql string) bool {
	sql, ok := cutKeyword(sql, "insert")
	if !ok {
		return false
	}
	sql, _ = cutKeyword(sql, "into")
	for qualified := true; qualified; sql, qualified = strings.CutPrefix(sql, ".") {
		if _, sql = cutToken(sql); sql == "" {
			return false
		}
	}
	if rest, ok := cutPlainList(sql); ok {
		sql = rest
	}
	sql, values := cutKeyword(sql, "values")
	sql, ok = cutPlainList(sql)
	return values && ok && strings.TrimRight(skipComments(sql), ";"+spaces) == ""
}

// cutToken returns nothing if the end of the next token is unknown.
func cutToken(sql string) (token, rest string) {
	if sql = skipComments(sql); sql != "" {
		if n, _ := scanToken(sql); n > 0 {
			return sql[:n], sql[n:]
		}
	}
	return "", ""
}

func cutKeyword(sql, keyword string) (rest string, found bool) {
	token, rest := cutToken(sql)
	return rest, strings.EqualFold(token, keyword)
}

// cutPlainList skips names, literals, parameters and their casts in parentheses.
func cutPlainList(sql string) (rest string, found bool) {
	token, sql := cutToken(sql)
	if token != "(" {
		return "", false
	}
	for {
		first := token == "(" || token == ","
		switch token, sql = cutToken(sql); {
		case token == ")", token == "":
			return sql, token != ""
		case isWordByte(token[0]), oneOf(token[0], `'",:`):
		case (token == "." || (token == "-" && first)) && sql != "" && isDigit(sql[0]):
		default:
			return "", false
		}
	}
}
