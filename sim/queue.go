// SPDX-License-Identifier: Apache-2.0

package sim

import "time"

// scheduled is a function and its time. It belongs to a container, if one is set.
type scheduled struct {
	at    time.Duration
	seq   uint64
	life  *container
	class processClass
	fn    func()
}

func (a *scheduled) before(b *scheduled) bool { return a.at < b.at || (a.at == b.at && a.seq < b.seq) }

// queue is a heap in which each element has four children. It is written out here because it takes a quarter of a run's
// time.
type queue []scheduled

func (q *queue) push(e scheduled) {
	*q = append(*q, e)
	h := *q
	i := len(h) - 1
	for i > 0 {
		p := (i - 1) / 4
		if !e.before(&h[p]) {
			break
		}
		h[i] = h[p]
		i = p
	}
	h[i] = e
}

func (q *queue) pop() scheduled {
	h := *q
	top, n := h[0], len(h)-1
	e := h[n]
	h[n] = scheduled{}
	h = h[:n]
	*q = h
	if n == 0 {
		return top
	}
	i := 0
	for {
		c := 4*i + 1
		if c >= n {
			break
		}
		for k := c + 1; k < min(c+4, n); k++ {
			if h[k].before(&h[c]) {
				c = k
			}
		}
		if !h[c].before(&e) {
			break
		}
		h[i] = h[c]
		i = c
	}
	h[i] = e
	return top
}
