// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// CodeBlock is a fenced code block of a page.
type CodeBlock struct {
	Page     string // from the top of the repository
	Line     int    // of the opening fence
	Language string
	ID       string // empty: no test uses it
	Text     string // without the last newline, and without the indentation of a list item
}

// Block returns the text of the block with this id.
func Block(t testing.TB, id string) string {
	t.Helper()
	for _, b := range Blocks(t) {
		if b.ID == id {
			return b.Text
		}
	}
	t.Fatalf("no page has a code block with id=%s", id)
	return ""
}

// Blocks returns the code blocks of all pages.
func Blocks(t testing.TB) []CodeBlock {
	t.Helper()
	blocks, err := allBlocks()
	if err != nil {
		t.Fatal(err)
	}
	return blocks
}

var allBlocks = sync.OnceValues(func() (blocks []CodeBlock, err error) {
	top, err := repositoryTop()
	if err != nil {
		return nil, err
	}
	tree := os.DirFS(top)
	err = fs.WalkDir(tree, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		case filepath.Ext(path) != ".md":
			return nil
		}
		text, err := fs.ReadFile(tree, path)
		if err != nil {
			return err
		}
		found, err := parse(path, string(text))
		blocks = append(blocks, found...)
		return err
	})
	return blocks, err
})

func repositoryTop() (string, error) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
	}
	return "", errors.Join(errors.New("the working directory is not in the repository"), err)
}

func parse(page, text string) (blocks []CodeBlock, err error) {
	var open *CodeBlock
	var indent string
	var body []string
	for i, line := range strings.Split(text, "\n") {
		info, fence := strings.CutPrefix(strings.TrimLeft(line, " "), "```")
		switch {
		case open == nil && fence:
			language, id, _ := strings.Cut(info, " id=")
			open, body = &CodeBlock{Page: page, Line: i + 1, Language: language, ID: id}, nil
			indent = line[:strings.IndexByte(line, '`')]
		case open != nil && fence && info == "":
			open.Text = strings.Join(body, "\n")
			blocks, open = append(blocks, *open), nil
		case open != nil:
			body = append(body, strings.TrimPrefix(line, indent))
		}
	}
	if open != nil {
		return nil, fmt.Errorf("%s:%d: the code block does not end", page, open.Line)
	}
	return blocks, nil
}
