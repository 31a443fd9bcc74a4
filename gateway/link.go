// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
	"github.com/pgquorum/pgquorum/lookup"
)

const (
	dialLimit  = time.Second
	greetLimit = 2 * time.Second // for TLS
	againFirst = 20 * time.Millisecond
	againLast  = 500 * time.Millisecond
	tellAfter  = 10 * time.Second // a node may take this long to start before the log says that there is no link
	countedFor = 30 * time.Second // and this long to say to which cluster it belongs, before the others decide without it
	tellAgain  = time.Minute
)

// errLoopback refuses a node whose Postgres would see all clients at a loopback address. The pg_hba.conf of the official image lets
// everybody in from there, as whoever he says he is.
var errLoopback = errors.New("its name leads to a loopback address, from which Postgres may let everybody in without a password: " +
	"use the address of its machine in PGQUORUM_PEERS")

// keepLink keeps a link to a node up until ctx ends.
func (g *Gateway) keepLink(ctx context.Context, n Node) {
	var names lookup.Dialer
	pause := againFirst
	since, told := time.Now(), time.Time{}
	for failed, away := 0, false; ctx.Err() == nil; {
		n.Address = g.place(n, failed)
		c, err := g.dial(ctx, &names, n)
		if err == nil {
			g.opt.Log.Info("linked to a node", "peer", string(n.Name))
			g.cancelOrphans(ctx, n.Name)
			err = g.listen(ctx, n, c)
			if ctx.Err() == nil {
				g.opt.Log.Info("the link to a node has ended", "peer", string(n.Name), "reason", err.Error())
			}
			pause, since, told, away = againFirst, time.Now(), time.Time{}, false
		} else if failed++; ctx.Err() == nil {
			reason := why(n, err)
			g.mu.Lock()
			g.unlinked[n.Name] = reason
			g.mu.Unlock()
			if now := time.Now(); now.Sub(since) > tellAfter && now.Sub(told) > tellAgain {
				g.opt.Log.Warn("no link to a node", "peer", string(n.Name), "reason", reason)
				told = now
			}
			if !away && time.Since(since) > g.opt.Wait { // perhaps no node is left that could tell of a later epoch (PROTOCOL 16.5)
				away = true
				g.news(Away{Node: n.Name})
			}
			if time.Since(since) > countedFor {
				g.news(Known{Node: n.Name, Silent: true})
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
		pause = min(2*pause, againLast)
	}
}

// place is where to look for a node. It may have moved, so all places take turns, beginning with the newest.
func (g *Gateway) place(n Node, failed int) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := g.places[n.Name]
	if len(all) == 0 { // it is forgotten
		return n.Address
	}
	return all[len(all)-1-failed%len(all)]
}

func (g *Gateway) dial(ctx context.Context, names *lookup.Dialer, n Node) (*tls.Conn, error) {
	raw, err := names.Dial(ctx, n.Address, dialLimit)
	if err != nil {
		return nil, err
	}
	if raw.RemoteAddr().(*net.TCPAddr).IP.IsLoopback() && !g.opt.Loopback {
		_ = raw.Close()
		return nil, errLoopback
	}
	conf := g.opt.TLS(n.Name)
	conf.NextProtos = []string{Protocol}
	c := tls.Client(raw, conf)
	ctx, cancel := context.WithTimeout(ctx, greetLimit)
	defer cancel()
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return c, nil
}

// why says what a failed dial means, if that is something to set.
func why(n Node, err error) string {
	var stranger x509.UnknownAuthorityError
	if errors.As(err, &stranger) {
		return fmt.Sprintf("%s has another PGQUORUM_GATEWAY_KEY than this gateway, or none: give both the same", n.Name)
	}
	return err.Error()
}

// listen takes what a node says, and sends it our questions, until the link ends. The error says why it did.
func (g *Gateway) listen(ctx context.Context, n Node, c *tls.Conn) error {
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })() // not c: that would wait for a silent peer
	host, _, err := net.SplitHostPort(c.RemoteAddr().String())
	if err != nil {
		return err
	}
	l := &link{conn: c, due: make(chan struct{}, 1)}
	id := g.up(n.Name, host, l)
	defer g.down(n.Name, id)
	ended := make(chan struct{})
	defer close(ended)
	defer func() { _ = c.Close() }()
	go func() {
		if g.speak(c, l, ended) != nil {
			_ = c.Close() // the reader reports the end
		}
	}()
	var nodes []Node
	since := time.Now()
	return lines(patient{c}, func(m News, _ int) {
		if m.Login != nil {
			g.answered(*m.Login)
			return
		}
		if len(m.Nodes) > 0 {
			nodes = m.Nodes
			g.meet(nodes)
		}
		g.news(Heard{Node: n.Name, Link: id, News: m})
		if m.Writes && nodes != nil && g.believes(n.Name) { // nobody else is sure to know who was removed
			g.part(nodes)
		}
		if m.Cluster == "" && time.Since(since) > countedFor {
			g.news(Known{Node: n.Name, Silent: true})
		}
	})
}

// link is the gateway's end of a link to a node.
type link struct {
	conn     net.Conn
	question uint64        // the last one
	report   bool          // the node waits for what this gateway says of itself
	due      chan struct{} // has a value when it is to be sent
}

func (g *Gateway) up(n cluster.NodeName, host string, l *link) uint64 {
	g.mu.Lock()
	g.lastLink++
	id := g.lastLink
	g.links[id] = l
	delete(g.unlinked, n)
	g.mu.Unlock()
	g.news(LinkUp{Node: n, Link: id, Host: host})
	return id
}

func (g *Gateway) down(n cluster.NodeName, id uint64) {
	g.mu.Lock()
	delete(g.links, id)
	g.mu.Unlock()
	g.news(LinkDown{Node: n, Link: id})
}

// speak sends a node our questions, and at each heartbeat how this gateway is.
func (g *Gateway) speak(c net.Conn, l *link, ended <-chan struct{}) error {
	q := Question{Self: g.self()}
	for {
		g.mu.Lock()
		q.Ask = l.question
		report := l.report
		l.report = false
		g.mu.Unlock()
		if report {
			q.Self = g.self()
		}
		if err := say(c, q); err != nil {
			return err
		}
		q.Self = nil
		select {
		case <-ended:
			return nil
		case <-l.due:
		case <-time.After(untilBeat(time.Now())):
			q.Self = g.self()
		}
	}
}

// patient gives up reading after a silence.
type patient struct{ net.Conn }

func (p patient) Read(b []byte) (int, error) {
	if err := p.SetReadDeadline(time.Now().Add(silence)); err != nil {
		return 0, err
	}
	return p.Conn.Read(b)
}

// answered passes on a node's answer to the client that waits for it.
func (g *Gateway) answered(a Answer) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.tickets[a.Ticket]; c != nil {
		select {
		case c <- a:
		default: // it has one from another node
		}
	}
}

// ask asks the nodes what a gateway has to know to let a client in. The primary comes first: a standby may not know a new password yet.
func (g *Gateway) ask(ctx context.Context, user string) (Answer, error) {
	answer := make(chan Answer, 1)
	g.mu.Lock()
	g.ticket++
	id := g.ticket
	g.tickets[id] = answer
	var links []net.Conn
	primary, _ := g.m.primary()
	for _, n := range append([]cluster.NodeName{primary.Node}, slices.Sorted(maps.Keys(g.m.nodes))...) {
		if e := g.m.nodes[n]; e != nil && e.says.Cluster == g.m.ours && g.links[e.link] != nil {
			links = append(links, g.links[e.link].conn)
		}
	}
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		delete(g.tickets, id)
		g.mu.Unlock()
	}()
	err := errors.New("no node is linked")
	for _, c := range links {
		if err = say(c, Question{Login: &Request{Ticket: id, User: user}}); err != nil {
			continue
		}
		select {
		case a := <-answer:
			if a.Error == "" {
				return a, nil
			}
			err = errors.New(a.Error)
		case <-time.After(askLimit):
			err = errors.New("a node did not answer")
		case <-ctx.Done():
			return Answer{}, ctx.Err()
		}
	}
	return Answer{}, err
}

// certificate is what clients of the kept port see, with the authority by which the gateway knows the cluster's servers.
func (g *Gateway) certificate(ctx context.Context) (*tls.Config, error) {
	g.mu.Lock()
	conf := g.tls
	g.mu.Unlock()
	if conf != nil {
		return conf, nil
	}
	a, err := g.ask(ctx, "")
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair([]byte(a.Cert), []byte(a.Key))
	if err != nil {
		return nil, err
	}
	conf = &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12, NextProtos: []string{"postgresql"}, RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM([]byte(a.CA))
	g.mu.Lock()
	g.tls = conf
	g.mu.Unlock()
	return conf, nil
}

// verifier finds what Postgres stores of a user's password.
func (g *Gateway) verifier(ctx context.Context) func(string) (pgsession.Verifier, error) {
	return func(user string) (pgsession.Verifier, error) {
		a, err := g.ask(ctx, user[:min(len(user), pgsession.NameMax)]) // Postgres cuts a name there too
		if err != nil {
			return pgsession.Verifier{}, err
		}
		if a.Verifier == "" {
			return pgsession.Nobody(user, g.secret[:]), nil
		}
		return pgsession.ParseVerifier(a.Verifier)
	}
}
