// SPDX-License-Identifier: Apache-2.0

package form

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestOfferThatWaits: a node that wants no cluster yet claims to hear nobody, so that an older version forms none with
// it. Its next offer goes out at once.
func TestOfferThatWaits(t *testing.T) {
	own := *offer("pg1", 1, "pg1", "pg2").Offer
	waiting := own
	waiting.Waits = "it has found other data"
	f := New(waiting, time.Second, 0)
	if e, _, due := f.Offer(time.Second); !due || e.Offer.Seen != nil {
		t.Fatalf("due %t, offer %+v", due, e.Offer)
	}
	f.ReplaceOffer(own)
	if e, _, due := f.Offer(time.Second); !due || !slices.Equal(e.Offer.Seen, []cluster.Incarnation{1}) {
		t.Fatalf("after the replacement: due %t, offer %+v", due, e.Offer)
	}
}
