// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// slowPasswordConn withholds its password until it is released.
type slowPasswordConn struct {
	net.Conn
	asked *sync.WaitGroup
	speak <-chan struct{}
}

func (s *slowPasswordConn) Write(b []byte) (int, error) {
	if b[0] == 'p' && s.asked != nil {
		s.asked.Done()
		s.asked = nil
		<-s.speak
	}
	return s.Conn.Write(b)
}

// TestPreAuthLimit: unauthenticated clients hold few server connections, and none for long. One that authenticates
// later is still served.
func TestPreAuthLimit(t *testing.T) {
	const wait = 4 * time.Second
	l := newSessionLab(t, wait, answerQueries, answerQueries)
	var asked, served sync.WaitGroup
	speak := make(chan struct{})
	for range maxPreAuth + 3 {
		conf, err := pgconn.ParseConfig("postgres://app:secret@" + l.address + "/app?sslmode=disable")
		if err != nil {
			t.Fatal(err)
		}
		asked.Add(1)
		conf.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, network, address)
			return &slowPasswordConn{c, &asked, speak}, err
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
	}{{maxPreAuth, wait / 4}, {0, wait}} {
		for end := time.Now().Add(step.limit); ; time.Sleep(time.Millisecond) {
			l.g.mu.Lock()
			n := len(l.g.conns)
			l.g.mu.Unlock()
			if n <= step.most {
				break
			}
			if time.Now().After(end) {
				t.Errorf("after %v %d unauthenticated clients hold a slot", step.limit, n)
				break
			}
		}
	}
	close(speak)
	served.Wait()
}
