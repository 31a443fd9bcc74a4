// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

const (
	widthMax = 80
	nameMin  = 4
	none     = "-"
)

// renderTable aligns rows with two spaces between columns. If that is too wide it uses one, and then truncates the
// names.
func renderTable(rows [][]string, most int) string {
	columns := len(rows[0])
	widths, sum := make([]int, columns), 0
	for i := range columns {
		for _, r := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(r[i]))
		}
		sum += widths[i]
	}
	gap := "  "
	if sum+2*(columns-1) > most {
		gap = " "
	}
	if over := sum + len(gap)*(columns-1) - most; over > 0 {
		widths[0] = max(nameMin, widths[0]-over)
	}
	var b strings.Builder
	for _, r := range rows {
		var line strings.Builder
		for i, cell := range r {
			if i == 0 {
				cell = truncate(cell, widths[0])
			}
			line.WriteString(cell + strings.Repeat(" ", max(0, widths[i]-utf8.RuneCountInString(cell))) + gap)
		}
		b.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
	return b.String()
}

func truncate(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string([]rune(s)[:width-1]) + "~"
}

// wrap wraps text with a hanging indent of the label's width, and breaks overlong words. A docker command on a line
// of its own stays whole, so that it can be copied.
func wrap(label, text string) string {
	text, command, found := strings.Cut(text, "\ndocker ")
	if found {
		command = commandAndRest(utf8.RuneCountInString(label), "docker "+command)
	}
	indent := utf8.RuneCountInString(label)
	if indent > widthMax-reasonMin {
		label, indent = truncate(label, widthMax/2), widthMax/2
	}
	width := widthMax - indent
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		for utf8.RuneCountInString(word) > width {
			if line != "" {
				lines, line = append(lines, line), ""
			}
			r := []rune(word)
			lines, word = append(lines, string(r[:width])), string(r[width:])
		}
		if line != "" && utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > width {
			lines, line = append(lines, line), ""
		}
		line = strings.TrimPrefix(line+" "+word, " ")
	}
	if line != "" || len(lines) == 0 {
		lines = append(lines, line)
	}
	return label + strings.Join(lines, "\n"+strings.Repeat(" ", indent)) + "\n" + command
}

// commandAndRest keeps the first line of text whole, and wraps the others like the text before it.
func commandAndRest(indent int, text string) string {
	command, rest, _ := strings.Cut(text, "\n")
	switch {
	case rest == "":
		return "  " + command + "\n"
	case strings.HasPrefix(rest, "docker "):
		return "  " + command + "\n" + commandAndRest(indent, rest)
	}
	return "  " + command + "\n" + wrap(strings.Repeat(" ", indent), rest)
}

func pluralize(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprintf("%d %s", n, what)
}

func seconds(ms int64) string { return fmt.Sprintf("%.2f s", float64(ms)/1000) }

// formatTime formats a time without its fraction: 2026-12-23 17:05:12.
func formatTime(at string) string {
	if at == "" {
		return none
	}
	date, clock, _ := strings.Cut(at, "T")
	clock, _, _ = strings.Cut(clock, ".")
	return date + " " + clock
}

func sentence(text string) string { return strings.ToUpper(text[:1]) + text[1:] + "." }
