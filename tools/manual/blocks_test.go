// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	const page = "# Title\n```\nplain\n```\n1. Step\n\n   ```sh id=step\n   cat <<EOF\n     indented\n\n   EOF\n   ```\n"
	want := []CodeBlock{
		{Page: "p.md", Line: 2, Text: "plain"},
		{Page: "p.md", Line: 7, Language: "sh", ID: "step", Text: "cat <<EOF\n  indented\n\nEOF"},
	}
	if got, err := parse("p.md", page); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v (%v), want %+v", got, err, want)
	}
	if _, err := parse("p.md", "```sh\nls\n"); err == nil {
		t.Error("a block without its closing fence is accepted")
	}
}
