// SPDX-License-Identifier: Apache-2.0

package procfs

import "bytes"

// titleSettleTime is the CPU time, in ns, after which an unchanged title counts as complete. Writing one takes about a
// microsecond.
const titleSettleTime = 1_000_000

// TitleSettled rereads the title of p, and reports whether it can be relied on.
//
// Postgres writes a title in pieces. A child that is preempted meanwhile shows a prefix, such as "postgres: walre",
// until it is scheduled again, so a session or WAL receiver looks like neither. A title with a client address is
// complete, because that comes last. Any other counts once it has stayed the same while the process slept, or over a
// millisecond of CPU time where the kernel reports that. An untitled child is never settled.
func (r *Reader) TitleSettled(p *Process) bool {
	before := r.Title(p.PID)
	now, _ := r.Stat(p.PID)
	title := r.Title(p.PID)
	if title != p.Title || p.cpuTime == 0 {
		p.Title, p.cpuTime = title, r.cpuTime(p.PID)
	}
	switch {
	case TitleComplete(title):
		return true
	case before != title || Classify(title) == KindUntitled:
		return false
	}
	return now.State == 'S' || p.cpuTime == 0 || r.cpuTime(p.PID) >= p.cpuTime+titleSettleTime
}

// TitleComplete reports whether a title already identifies its process for good.
func TitleComplete(title string) bool {
	k := Classify(title)
	return k == KindClient || k == KindSender
}

// cpuTime returns the CPU time of a process's main thread in ns, or 0 without schedstat.
func (r *Reader) cpuTime(pid int) uint64 {
	b, _ := r.read(pid, "schedstat")
	word, _, _ := bytes.Cut(b, []byte(" "))
	var n uint64
	for _, c := range word {
		if c < '0' || c > '9' {
			return 0
		}
		n = n*10 + uint64(c-'0')
	}
	return n
}
