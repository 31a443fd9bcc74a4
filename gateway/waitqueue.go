// SPDX-License-Identifier: Apache-2.0

package gateway

import "slices"

// waitQueue holds the clients that wait for a server: round-robin across addresses, FIFO within one. After an outage,
// each application thus gets its first connection quickly, however many another one wants.
type waitQueue struct {
	addresses []string              // addresses in round-robin order
	byAddress map[string][]ClientID // waiting clients by address
}

// fromMovers stands for the address of sessions that take LISTEN or advisory locks to a new primary. They go before all
// others, which wait for them (PROTOCOL 16.20).
const fromMovers = "movers"

func (l *waitQueue) empty() bool { return len(l.addresses) == 0 }

// next returns the client that gets the next server.
func (l *waitQueue) next() ClientID {
	if ids := l.byAddress[fromMovers]; len(ids) > 0 {
		return ids[0]
	}
	return l.byAddress[l.addresses[0]][0]
}

func (l *waitQueue) add(id ClientID, from string) {
	ids := l.byAddress[from]
	if len(ids) == 0 {
		l.addresses = append(l.addresses, from)
	}
	at, _ := slices.BinarySearch(ids, id)
	l.byAddress[from] = slices.Insert(ids, at, id)
}

// remove dequeues a client. If it was served, its address goes to the back.
func (l *waitQueue) remove(id ClientID, from string, served bool) {
	ids := l.byAddress[from]
	at, found := slices.BinarySearch(ids, id)
	if !found {
		return
	}
	l.byAddress[from] = slices.Delete(ids, at, at+1)
	if last := len(ids) == 1; served || last {
		i := slices.Index(l.addresses, from)
		l.addresses = slices.Delete(l.addresses, i, i+1)
		if last {
			delete(l.byAddress, from)
		} else {
			l.addresses = append(l.addresses, from)
		}
	}
}
