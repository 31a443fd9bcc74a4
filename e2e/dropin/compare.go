// SPDX-License-Identifier: Apache-2.0

package dropin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Note is what a statement showed on one image.
type Note struct{ Says, Seen string }

// volatilePatterns match output that differs between runs, and give its replacement. The progress dots of pg_ctl
// interleave with the server's log. The order of two shutdown messages is arbitrary: the launcher's exit, and "database
// system is shut down", which comes after pg_ctl may have returned. On a busy machine, the stop after the init files
// may also meet the backend of a psql that has just exited.
var volatilePatterns = []struct {
	word *regexp.Regexp
	by   string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)?( UTC)?`), "TIME"},
	{regexp.MustCompile(`\d+ /usr/local/bin/pgquorum\b`), "SIZE /usr/local/bin/pgquorum"},
	{regexp.MustCompile(`\d+ /usr/share/postgresql/\d+/extension/pgquorum\b`), "SIZE SHARE/extension/pgquorum"},
	{regexp.MustCompile(`waiting for server to (start|shut down)\.*`), ""},
	{regexp.MustCompile(`(?m)^\.+(TIME| done)`), "$1"},
	{regexp.MustCompile(`\[\d+\]`), "[PID]"},
	{regexp.MustCompile(`\b(PID|pid) \d+`), "$1 N"},
	{regexp.MustCompile(`(?m)^.*untracked child process \(PID N\) exited with exit code 0\n`), ""},
	{regexp.MustCompile(`(?m)^.*background worker "logical replication launcher" \(PID N\) exited with exit code 1\n`), ""},
	{regexp.MustCompile(`(?m)^.*LOG:  database system is shut down\n`), ""},
	{regexp.MustCompile(`(?m)^TIME \[PID\] FATAL:  terminating connection due to administrator command\n`), ""},
	{regexp.MustCompile(`(?m)^TIME \[PID\] LOG:  could not send data to client: Broken pipe\n`), ""},
	{regexp.MustCompile(`\b[0-9A-F]{1,8}/[0-9A-F]{2,8}\b`), "LSN"},
	{regexp.MustCompile(`(checkpoint complete|redo done at).*`), "$1"},
	{regexp.MustCompile(`\b\d{1,3}\.\d{1,3}\.\d{1,3}\.\d{1,3}\b`), "ADDRESS"},
	{regexp.MustCompile(`\b\d{19}\b`), "SYSTEM"},
}

// normalize makes output comparable between runs. It replaces dataDir with $PGDATA.
func normalize(text, dataDir string) string {
	for _, v := range volatilePatterns {
		text = v.word.ReplaceAllString(text, v.by)
	}
	if dataDir != "" {
		text = strings.ReplaceAll(text, dataDir, "$PGDATA")
	}
	return text
}

// Compare lists the statements whose output differs in a way that the table does not allow, and the table's differences
// that no longer occur. major is the PostgreSQL major version.
func Compare(base, ours []Note, table []Difference, major int) []string {
	var wrong []string
	if len(base) != len(ours) {
		return []string{fmt.Sprintf("%d statements were tried on the official image and %d on ours", len(base), len(ours))}
	}
	for i, b := range base {
		got, want := diff(b.Seen, ours[i].Seen), allowedLines(table, b.Says, major)
		if b.Says != ours[i].Says || !matchesTable(want, got) {
			wrong = append(wrong, fmt.Sprintf("%s\n  - only on the official image, + only on ours:\n%s\n  the table of differences has:\n%s",
				b.Says, indent(got), indent(want)))
		}
	}
	return wrong
}

// prefixMarker ends a line of the table that matches by prefix, because the official image's messages change now and
// then.
const prefixMarker = " ..."

// matchesTable reports whether a diff is exactly what the table allows.
func matchesTable(table, diff []string) bool {
	for i, line := range table {
		start, long := strings.CutSuffix(line, prefixMarker)
		if len(diff) == 0 || (long && !strings.HasPrefix(diff[0], start)) || (!long && diff[0] != line) {
			return false
		}
		sign := diff[0][0]
		diff = diff[1:]
		for long && len(diff) > 0 && diff[0][0] == sign && (i+1 == len(table) || !matchesTable(table[i+1:], diff)) {
			diff = diff[1:]
		}
	}
	return len(diff) == 0
}

// indent shows lines, or the first of many.
func indent(lines []string) string {
	const most = 60
	if len(lines) > most {
		lines = append(slices.Clone(lines[:most]), fmt.Sprintf("and %d more", len(lines)-most))
	}
	return "    " + strings.Join(lines, "\n    ")
}

// allowedLines are the lines that the table has for a statement.
func allowedLines(table []Difference, says string, major int) []string {
	var lines []string
	for _, d := range table {
		for _, l := range d.Shows {
			if l.Says == says && major >= l.From && (l.UpTo == 0 || major <= l.UpTo) {
				lines = append(lines, strings.Split(strings.TrimPrefix(l.Diff, "\n"), "\n")...)
			}
		}
	}
	return lines
}

// maxDiffLines limits the diff, after the common prefix and suffix are removed.
const maxDiffLines = 5000

// diff returns the lines that only the first text has, after a minus, and those that only the second has, after a plus.
func diff(first, second string) []string {
	a, b := strings.Split(first, "\n"), strings.Split(second, "\n")
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	if len(a) > maxDiffLines || len(b) > maxDiffLines {
		return []string{fmt.Sprintf("-%d lines", len(a)), fmt.Sprintf("+%d lines", len(b))}
	}
	common := make([][]int32, len(a)+1) // common[i][j]: how many lines a[i:] and b[j:] share, in order
	for i := range common {
		common[i] = make([]int32, len(b)+1)
	}
	for i, x := range slices.Backward(a) {
		for j, y := range slices.Backward(b) {
			if x == y {
				common[i][j] = common[i+1][j+1] + 1
			} else {
				common[i][j] = max(common[i+1][j], common[i][j+1])
			}
		}
	}
	var out []string
	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case i < len(a) && j < len(b) && a[i] == b[j]:
			i, j = i+1, j+1
		case j == len(b) || (i < len(a) && common[i+1][j] >= common[i][j+1]):
			out, i = append(out, "-"+a[i]), i+1
		default:
			out, j = append(out, "+"+b[j]), j+1
		}
	}
	return out
}
