// SPDX-License-Identifier: Apache-2.0

package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl"
)

// TestOfferIsDurable: an offer that cannot be written is not made (PROTOCOL 9.2).
func TestOfferIsDurable(t *testing.T) {
	p := &fakePG{disk: pgctl.Disk{Kind: pgctl.Empty}}
	n := newTestShell(t, p).n
	first, err := n.makeOffer(t.Context())
	if err != nil || first.Seed == "" {
		t.Fatalf("an offer without a part of the seed: %v", err)
	}
	if _, err := os.Stat(filepath.Join(n.files.dir, "offer.json")); err != nil {
		t.Errorf("an offer is made that is not on disk: %v", err)
	}
	if again, err := n.makeOffer(t.Context()); err != nil || again.Seed != first.Seed {
		t.Errorf("another offer after a restart: peers that hold the first one form another cluster (%v)", err)
	}
	n.files.dir = filepath.Join(n.files.dir, "gone")
	if _, err := n.makeOffer(t.Context()); err == nil {
		t.Error("an offer is made that could not be written")
	}
}
