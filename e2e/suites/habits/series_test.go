// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package habits

import (
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/seed"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSameAsPlain plays every habit on each image of PGQ_BASES, which has to start like the official one.
func TestSameAsPlain(t *testing.T) {
	needs.Declare(t, needs.Root)
	for _, base := range harness.Bases("postgres:18") {
		t.Run(string(base), func(t *testing.T) { play(t, official(base), "", len(habits)) })
	}
}

// TestPastedSameAsPlain plays every habit on a file from init --print.
func TestPastedSameAsPlain(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	f := official("postgres:18")
	f.pasted = true
	play(t, f, "", len(habits))
}

// TestImagesSameAsPlain plays some habits on every family, as the image starts it and as another user.
func TestImagesSameAsPlain(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix, needs.Root)
	type row struct {
		name, user string
		family     family
	}
	var rows []row
	for _, f := range families {
		rows = append(rows, row{f.name, "", f})
		if f.otherUser != "" {
			rows = append(rows, row{f.name + "-nonroot", f.otherUser, f})
		}
	}
	for _, r := range harness.Sample(4, rows) {
		t.Run(r.name, func(t *testing.T) { play(t, r.family, r.user, 6) })
	}
}

// play swaps one twin, plays n habits and a change of the tag, and restores the backups.
func play(t *testing.T, f family, user string, n int) {
	t.Parallel()
	first := seed.First()
	t.Log("seed", first)
	random := rand.New(rand.NewPCG(first, uint64(crc32.ChecksumIEEE([]byte(f.name+user)))))
	s := newShop(t, f, user, random)
	for _, name := range series(t, random, n) {
		s.step(name, habits[name])
	}
	s.placeOrders()
	s.checkBackups()
}

// series returns the steps in the seed's order, or those of PGQ_HABITS. The swap comes first, unless that names it.
func series(t *testing.T, random *rand.Rand, n int) []string {
	all := slices.Sorted(maps.Keys(habits))
	names := strings.Fields(os.Getenv("PGQ_HABITS"))
	for _, name := range names {
		if habits[name] == nil {
			t.Fatalf("there is no habit %s, only %s", name, all)
		}
	}
	if len(names) == 0 {
		names = shuffled(random, all, n)
	}
	if !slices.Contains(names, swap) {
		names = slices.Insert(names, 0, swap)
	}
	return names
}

// shuffled begins with one habit that leaves something for the swap to inherit, and has n after the swap.
func shuffled(random *rand.Rand, all []string, n int) []string {
	names := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == swap })
	random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	names = names[:min(n, len(names))]
	if !slices.Contains(names, newTag) {
		names = slices.Insert(names, random.IntN(len(names)), newTag)
	}
	inherited := pick(random, "odd-name", "edit-rules", "edit-settings", "alter-system", "new-command")
	return append([]string{inherited, swap}, names...)
}
