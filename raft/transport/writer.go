// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bufio"
	"runtime"
)

// A slow peer must block neither raft nor the agent, which renews the primary's lease. So each link has bounded queues,
// and a goroutine that writes them out. The agent's frames go before raft's, which may be large. A link without traffic
// gets pings, because the peer closes one that stays silent.

// pingLoop sends pings on silent links. One timer serves all of them, so that they cost one wake-up.
func (t *Transport) pingLoop() {
	defer t.wg.Done()
	for {
		select {
		case <-t.ctx.Done():
			return
		case <-t.opts.Pulse.After(t.opts.Ping):
		}
		for _, l := range t.snapshotLinks() {
			if !l.wrote.Swap(false) {
				signal(l.pingDue)
				signal(l.wake)
			}
		}
	}
}

// Flush sends the frames that SendLater has queued.
func (t *Transport) Flush() {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, l := range t.links {
		if len(l.agent) > 0 {
			signal(l.wake)
		}
	}
}

// enqueue never blocks. What does not fit is dropped; raft and the agent both repeat what matters. A frame that may wait
// leaves with the next one, or at the next Flush.
func (l *link) enqueue(kind Kind, payload []byte, wait bool) bool {
	size := int64(len(payload))
	// A frame that is alone in the queues is never too large.
	if l.queued.Add(size) > maxQueuedBytes && size < l.queued.Load() {
		l.queued.Add(-size)
		return false
	}
	q := l.agent
	if kind == KindRaft {
		q = l.raft
	}
	select {
	case q <- outFrame{kind, payload}:
		if !wait {
			signal(l.wake)
		}
		return true
	default:
		l.queued.Add(-size)
		return false
	}
}

// writeLoop sends queued frames until the link is stopped or a write fails. A failed write does not close the link:
// the reader must see for itself why it ended.
func (l *link) writeLoop() {
	defer close(l.writerDone)
	w := bufio.NewWriterSize(l.tls, 16<<10) // TLS sends no more at once
	for {
		select {
		case <-l.stop:
			l.sendGoodbye(w)
			return
		case <-l.wake:
		}
		if runtime.GOMAXPROCS(0) == 1 { // whatever else this wake-up sends shares the packet
			runtime.Gosched()
		}
		f, ok := l.nextFrame()
		if !ok {
			continue // it left with an earlier one
		}
		l.writerErr = l.writeBatch(w, f)
		if l.writerErr != nil {
			<-l.stop // closed when the reader ends, or by closeLocally
			_ = l.raw.CloseRead()
			return
		}
	}
}

// writeBatch writes f and whatever else is waiting, the agent's frames first, and flushes once.
func (l *link) writeBatch(w *bufio.Writer, f outFrame) error {
	for {
		if f.kind == KindHello {
			own, err := l.ownHello(nil)
			if err != nil {
				return err
			}
			f.payload = own
		}
		if err := writeFrame(w, f); err != nil {
			return err
		}
		if f.kind == KindRaft || f.kind == KindAgent {
			l.queued.Add(-int64(len(f.payload)))
		}
		var ok bool
		if f, ok = l.nextFrame(); !ok {
			l.wrote.Store(true)
			return w.Flush()
		}
	}
}

func (l *link) nextFrame() (outFrame, bool) {
	select {
	case <-l.helloDue:
		return outFrame{kind: KindHello}, true
	default:
	}
	select {
	case f := <-l.agent:
		return f, true
	default:
	}
	select {
	case f := <-l.raft:
		return f, true
	default:
	}
	select {
	case <-l.pingDue:
		return outFrame{kind: KindPing}, true
	default:
		return outFrame{}, false
	}
}

func writeFrame(w *bufio.Writer, f outFrame) error {
	if _, err := w.Write(appendHeader(w.AvailableBuffer(), f.kind, len(f.payload))); err != nil {
		return err
	}
	_, err := w.Write(f.payload)
	return err
}

// sendGoodbye writes the queued frames and the goodbye, closes TLS and wakes our own reader. All of it is best effort
// within the deadline that closeLocally has set.
func (l *link) sendGoodbye(w *bufio.Writer) {
	if f, ok := l.nextFrame(); ok {
		l.writerErr = l.writeBatch(w, f)
	}
	if l.goodbye.Load() && l.writerErr == nil {
		l.writerErr = writeFrame(w, outFrame{kind: KindGoodbye})
		if l.writerErr == nil {
			l.writerErr = w.Flush()
		}
	}
	_ = l.tls.CloseWrite()
	_ = l.raw.CloseWrite()
	_ = l.raw.CloseRead()
}
