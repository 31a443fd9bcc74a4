// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// slow sends a password only when it is told to.
type slow struct {
	net.Conn
	asked *sync.WaitGroup
	speak <-chan struct{}
}

func (s *slow) Write(b []byte) (int, error) {
	if b[0] == 'p' && s.asked != nil {
		s.asked.Done()
		s.asked = nil
		<-s.speak
	}
	return s.Conn.Write(b)
}

// TestStrangers: those who say a name and no password take few places, and none for long. Whoever proves who he is after that is served all
// the same.
func TestStrangers(t *testing.T) {
	const wait = 4 * time.Second
	l := newKept(t, wait, answers, answers)
	var asked, served sync.WaitGroup
	speak := make(chan struct{})
	for range strangersMax + 3 {
		conf, err := pgconn.ParseConfig("postgres://app:secret@" + l.address + "/app?sslmode=disable")
		if err != nil {
			t.Fatal(err)
		}
		asked.Add(1)
		conf.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, network, address)
			return &slow{c, &asked, speak}, err
		}
		served.Go(func() {
			if c, err := pgconn.ConnectConfig(t.Context(), conf); err != nil {
				t.Errorf("one that took its time: %v", err)
			} else {
				_ = c.Close(t.Context())
			}
		})
	}
	asked.Wait()
	for _, step := range []struct {
		most  int
		limit time.Duration
	}{{strangersMax, wait / 4}, {0, wait}} {
		for end := time.Now().Add(step.limit); ; time.Sleep(time.Millisecond) {
			l.g.mu.Lock()
			n := len(l.g.sessions)
			l.g.mu.Unlock()
			if n <= step.most {
				break
			}
			if time.Now().After(end) {
				t.Errorf("after %v %d strangers have a place", step.limit, n)
				break
			}
		}
	}
	close(speak)
	served.Wait()
}

// TestLongUserName: whatever name a stranger says, the links to the nodes stay. Postgres looks only at the beginning of a name.
func TestLongUserName(t *testing.T) {
	l := newKept(t, patience, answers, answers)
	l.waitPrimary("a")
	link := func() uint64 {
		l.g.mu.Lock()
		defer l.g.mu.Unlock()
		return l.g.m.nodes["a"].link
	}
	before := link()
	name := strings.Repeat("<", 9000) // it fits into a first message, and JSON makes six bytes of each
	l.login("&user=" + name)
	if _, err := l.g.ask(t.Context(), name); err == nil { // the second line of defence, for a name that was not cut
		t.Error("a question is answered that is too long for the link")
	}
	l.login()
	if link() != before {
		t.Error("the link to the primary was cut")
	}
}
