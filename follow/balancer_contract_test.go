// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// A balancer passes each new connection to its target of the moment, and leaves the open ones where they are.
type balancer struct {
	port   int
	target atomic.Pointer[pgtest.Server]
}

func (s *sites) newBalancer(target *pgtest.Server) *balancer {
	listener, err := new(net.ListenConfig).Listen(s.t.Context(), "tcp", "127.0.0.1:0")
	s.must(err)
	s.t.Cleanup(func() { listener.Close() })
	b := &balancer{port: listener.Addr().(*net.TCPAddr).Port}
	b.target.Store(target)
	pass := func(client net.Conn) {
		defer client.Close()
		server, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", fmt.Sprint("127.0.0.1:", b.target.Load().Port))
		if err != nil {
			return
		}
		go func() {
			defer server.Close()
			_, _ = io.Copy(server, client)
		}()
		_, _ = io.Copy(client, server)
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go pass(client)
		}
	}()
	return b
}

// TestContractAddressLeadsElsewhere: a gateway's read port leads to the primary until a standby is ready. The node's own
// session stays on the primary, but its next WAL receiver arrives at the standby, and needs the slot there.
func TestContractAddressLeadsElsewhere(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		source.One("SELECT pg_create_physical_replication_slot('reader', true)")
		reader := source.Backup("reader", "primary_slot_name=reader\nprimary_conninfo='"+addressOf(source)+"'\n")
		reader.Start()
		readPort := s.newBalancer(source)
		n := s.streamingNode("a", &pgtest.Server{Port: readPort.port})

		readPort.target.Store(reader)
		s.expect(source, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '"+n.opt.Slot+"'", "t")
		s.await("a streams from the standby", func() (any, bool) {
			return n.report(), reader.One(slotsSQL+" WHERE active") == n.opt.Slot
		})
		s.insert(source, "streamed")
		n.awaitRows(cluster.FollowStreaming, "first streamed")
	})
}
