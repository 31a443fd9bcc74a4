// SPDX-License-Identifier: Apache-2.0

package shaper

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/netns"
	"github.com/pgquorum/pgquorum/tools/impair"
)

// Host is the network of a running container.
type Host struct {
	ID            string // of its namespace, which a restart may replace
	namespace, ip string
}

// HostOf refuses a container on this machine's own network.
func HostOf(ctx context.Context, c docker.Container) (h Host, err error) {
	pid, err := c.Init()
	if err != nil {
		return h, err
	}
	h.namespace = fmt.Sprintf("/proc/%d/ns/net", pid)
	if h.ID, err = os.Readlink(h.namespace); err != nil {
		return h, fmt.Errorf("find the network of %s, as root: %w", c.ID, err)
	}
	if own, _ := os.Readlink("/proc/thread-self/ns/net"); own == h.ID {
		return h, fmt.Errorf("%s has no network of its own", c.ID)
	}
	h.ip, err = c.IP(ctx)
	return h, err
}

// Wire is one direction between a host and its peers. Their packets, also those of open connections, are routed to a tun
// device, and written back to it late or not at all. The routes end with the device, and so with this process.
type Wire struct {
	dir            impair.Direction
	namespace, tun *os.File
	link           atomic.Pointer[impair.Link]
}

// The scripts get the device, its routing table, the host's address and those of the peers. The table's number is also the
// priority of its rules.
const (
	routeCommon = `dev=$1 table=$2 own=$3; shift 3
		cd /proc/sys/net/ipv4
		for f in conf/*/rp_filter ip_early_demux; do echo 0 >$f; done
		for f in ip_forward conf/$dev/accept_local; do echo 1 >$f; done
		for side in -i -o; do iptables -w -I FORWARD $side $dev -j ACCEPT; done
		ip link set $dev txqueuelen 10000 up
		`
	routeOut = `for peer; do ip route add $peer dev $dev src $own table $table; done
		ip rule add pref $table iif lo lookup $table`
	// These rules must precede local delivery, and leave ARP alone.
	routeIn = `if [ -n "$(ip rule show pref 0)" ]; then ip rule add pref 100 lookup local; ip rule del pref 0; fi
		ip route add $own dev $dev table $table
		ip rule add pref $table iif $dev lookup local
		for peer; do for p in tcp udp; do ip rule add pref $table from $peer ipproto $p lookup $table; done; done`
	unroute = `while [ -n "$(ip rule show pref $2)" ]; do ip rule del pref $2; done
		for side in -i -o; do iptables -w -D FORWARD $side $1 -j ACCEPT; done`
)

var routes = map[impair.Direction]struct{ device, table, script string }{
	impair.Out: {"impair-out", "11", routeCommon + routeOut},
	impair.In:  {"impair-in", "12", routeCommon + routeIn},
}

// Insert puts a perfect wire into one direction.
func Insert(ctx context.Context, h Host, dir impair.Direction, peers []Host) (w *Wire, err error) {
	w = &Wire{dir: dir}
	w.link.Store(&impair.Link{})
	if w.namespace, err = os.Open(h.namespace); err != nil {
		return nil, err
	}
	if w.tun, err = netns.Open(h.namespace, func() (*os.File, error) { return openTun(routes[dir].device) }); err != nil {
		return nil, errors.Join(fmt.Errorf("make a tun device: %w", err), w.namespace.Close())
	}
	inFlight := make(chan packet, 1<<14)
	go w.accept(inFlight)
	go w.deliver(inFlight)
	addresses := []string{h.ip}
	for _, p := range peers {
		addresses = append(addresses, p.ip)
	}
	if err := w.run(ctx, routes[dir].script, addresses...); err != nil {
		return nil, errors.Join(err, w.Remove(ctx))
	}
	return w, nil
}

// Worsen adds to what is wrong with the wire.
func (w *Wire) Worsen(l impair.Link) {
	l = w.link.Load().With(l)
	w.link.Store(&l)
}

// Remove loses the packets that are on the wire, and restores the direct path.
func (w *Wire) Remove(ctx context.Context) error {
	return errors.Join(w.tun.Close(), w.run(ctx, unroute), w.namespace.Close())
}

func (w *Wire) run(ctx context.Context, script string, addresses ...string) error {
	r := routes[w.dir]
	args := []string{fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), w.namespace.Fd()), "sh", "-ec", script, "sh", r.device, r.table}
	_, err := docker.Run(ctx, nil, "nsenter", append(args, addresses...)...)
	return err
}

func openTun(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil // only now can it be polled
}

type packet struct {
	data    []byte
	arrives time.Time
}

func (w *Wire) accept(inFlight chan<- packet) {
	defer close(inFlight)
	var freeAt time.Time
	for buf := make([]byte, impair.FullPacket); ; {
		size, err := w.tun.Read(buf)
		if err != nil {
			return
		}
		l, now := w.link.Load(), time.Now()
		if backlog := max(0, freeAt.Sub(now)); backlog <= impair.MaxQueue && l.Fits(size) && rand.IntN(100) >= l.Loss {
			freeAt = now.Add(backlog + l.Occupies(size))
			inFlight <- packet{bytes.Clone(buf[:size]), freeAt.Add(l.Delay)}
		}
	}
}

func (w *Wire) deliver(inFlight <-chan packet) {
	for p := range inFlight {
		if left := time.Until(p.arrives); left > 0 {
			<-time.After(left)
		}
		_, _ = w.tun.Write(p.data) // fails once the wire is removed
	}
}
