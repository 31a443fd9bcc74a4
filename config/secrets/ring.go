// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"bytes"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config/certs"
)

// Two processes can link if they have any key in common. So a key is replaced without an outage by accepting several
// for a while: the former one until everybody has changed, or the next one before anybody has.

// Ring is the keys that are accepted for one purpose. Its methods never change it.
type Ring struct {
	Current certs.Key
	former  []certs.Key // until everybody has Current
	next    []certs.Key // at most one, from accept-secret
	also    []certs.Key // at most one, from PGQUORUM_SECRET_ALSO
}

// Others are the accepted keys besides Current.
func (r Ring) Others() []certs.Key { return slices.Concat(r.former, r.next, r.also) }

// Fingerprints lists all accepted keys, the current one first.
func (r Ring) Fingerprints() string {
	all := []string{r.Current.Fingerprint()}
	for _, k := range r.Others() {
		all = append(all, k.Fingerprint())
	}
	return strings.Join(all, " ")
}

// rotated makes k the current key. If rotations pile up, as after a typo, the first and the last former key stay: peers
// have one of these, and each key lengthens every handshake.
func (r Ring) rotated(k certs.Key) Ring {
	if r.Current.Clean != nil { // Clean has the bytes of a key, so there is none to keep at the start
		r.former = without(slices.Concat(r.former[:min(1, len(r.former))], []certs.Key{r.Current}), k)
	}
	r.Current, r.next = k, without(r.next, k)
	return r
}

// expecting accepts k instead of the one that was announced before.
func (r Ring) expecting(k certs.Key) Ring {
	r.next = without([]certs.Key{k}, r.Current)
	return r
}

func without(keys []certs.Key, k certs.Key) []certs.Key {
	return slices.DeleteFunc(slices.Clone(keys), func(o certs.Key) bool { return bytes.Equal(o.Clean, k.Clean) })
}

// Holders maps everybody who needs a key to the fingerprint of their current one, or to "" if that is unknown.
type Holders map[string]string

// lacking names those for whom the former keys are still needed.
func (r Ring) lacking(h Holders) (names []string) {
	for name, has := range h {
		if len(r.former) > 0 && has != r.Current.Fingerprint() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
