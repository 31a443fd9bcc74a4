// SPDX-License-Identifier: Apache-2.0

package carry

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"

	"github.com/pgquorum/pgquorum/setup/composetext"
)

type object = map[string]any

// randomProject has the database of one seed, and the application of another.
func randomProject(database, application uint64) object {
	project := object{}
	for _, owner := range []struct {
		seed    uint64
		entries []Entry
	}{
		{database, shop.Entries},
		{application, []Entry{{"services", "app"}, {"services", "worker"}, {"volumes", "cache"}, {"networks", "front"}}},
	} {
		r := rand.New(rand.NewPCG(owner.seed, 0))
		values := []any{nil, 1, "1", "a: b", "run\n\n# end\n", "- x\n--- y", []any{"a", object{"b": nil}}, object{}, object{"a": object{"b": []any{2}}}}
		for i, e := range owner.entries {
			if i > 0 && r.IntN(3) == 0 {
				continue
			}
			if project[e.Section] == nil {
				project[e.Section] = object{}
			}
			project[e.Section].(object)[e.Name] = object{"x": values[r.IntN(len(values))], "y": values[r.IntN(len(values))]}
		}
	}
	return project
}

// randomText writes a project in some order, style and indentation, with comments.
func randomText(t *testing.T, r *rand.Rand, project object) string {
	var root yaml.Node
	must(t, root.Encode(project))
	composetext.Walk(&root, func(n *yaml.Node) {
		all := composetext.Entries(n)
		r.Shuffle(len(all), func(i, j int) {
			a, b := all[i].Pair(), all[j].Pair()
			a[0], a[1], b[0], b[1] = b[0], b[1], a[0], a[1]
		})
		if len(all) > 0 && r.IntN(6) == 0 {
			n.Style = yaml.FlowStyle
		} else if len(all) > 0 && r.IntN(3) == 0 {
			all[r.IntN(len(all))].Key().HeadComment = "# a comment"
		}
	})
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2 + r.IntN(3))
	must(t, encoder.Encode(&root))
	must(t, encoder.Close())
	return text.String()
}

// TestEachKeepsItsOwn: the result has the database of the source and the application of the target, and can be taken back.
func TestEachKeepsItsOwn(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		newDatabase, oldDatabase, ours, theirs := r.Uint64(), r.Uint64(), r.Uint64(), r.Uint64()
		source, target := randomText(t, r, randomProject(newDatabase, ours)), randomText(t, r, randomProject(oldDatabase, theirs))
		carry := func(from, onto string, want object) string {
			result, err := shop.Carry(Copy{"compose.yml": from}, Copy{"compose.yml": onto})
			text, got := result.Files["compose.yml"], object{}
			story := fmt.Sprintf("seed %d, from\n%s\nonto\n%s\ngives\n%s\n", seed, from, onto, text)
			if err != nil {
				t.Fatal(story, err)
			}
			must(t, yaml.Unmarshal([]byte(text), &got))
			for section, entries := range got {
				if len(entries.(object)) == 0 {
					delete(got, section)
				}
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Fatal(story, diff)
			}
			return text
		}
		carried := carry(source, target, randomProject(newDatabase, theirs))
		if again := carry(source, carried, randomProject(newDatabase, theirs)); again != carried {
			t.Fatalf("seed %d: a repeat has changed\n%s\nto\n%s", seed, carried, again)
		}
		carry(target, carried, randomProject(oldDatabase, theirs))
	}
}
