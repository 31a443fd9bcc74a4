// SPDX-License-Identifier: Apache-2.0

package shaper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/netns"
	"github.com/pgquorum/pgquorum/tools/impair"
)

const (
	udpHeaders  = 28
	smallPacket = 500 // within every MTU
)

// Prove checks that a path works, and is at least as bad as l. A slow machine cannot make it fail.
func Prove(ctx context.Context, from, to Host, l impair.Link) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var failed error
	try := func(packets, size int, shows func(arrived int, took time.Duration) bool) {
		arrived, took, err := probe(ctx, from, to, packets, size)
		if err == nil && !shows(arrived, took) {
			err = fmt.Errorf("%d of %d packets of %d bytes arrived within %s", arrived, packets, size, took)
		}
		if err != nil {
			failed = fmt.Errorf("prove %+v from %s to %s: %w", l, from.ip, to.ip, err)
		}
	}
	if l.Delay > 0 {
		try(1, smallPacket, func(_ int, took time.Duration) bool { return took >= l.Delay })
	}
	if l.Loss > 0 {
		packets := 20 * 100 / l.Loss // about 20 are lost
		try(packets, udpHeaders+1, func(arrived int, _ time.Duration) bool { return arrived < packets })
	}
	if each := l.Occupies(smallPacket); each > 0 {
		try(1+int(impair.MaxQueue/each), smallPacket, func(arrived int, took time.Duration) bool { return took >= each*time.Duration(arrived) })
	}
	if l.MTU > 0 {
		try(3, l.MTU+1, func(arrived int, _ time.Duration) bool { return arrived == 0 })
	}
	return failed
}

// probe sends a burst of datagrams, and then empty ones until one of those has arrived behind it.
func probe(ctx context.Context, from, to Host, packets, size int) (arrived int, took time.Duration, err error) {
	in, err := netns.Open(to.namespace, func() (*net.UDPConn, error) { return net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(to.ip)}) })
	if err != nil {
		return 0, 0, err
	}
	defer in.Close()
	if err := holdBurst(in); err != nil {
		return 0, 0, err
	}
	out, err := docker.Dial(ctx, from.namespace, "udp4", in.LocalAddr().String())
	if err != nil {
		return 0, 0, err
	}
	defer out.Close()
	began, buf := time.Now(), make([]byte, size-udpHeaders)
	for ; packets > 0 && err == nil; packets-- {
		_, err = out.Write(buf)
	}
	if err == nil {
		_, err = out.Write(nil)
	}
	for err == nil && ctx.Err() == nil {
		var n int
		_ = in.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
		switch n, err = in.Read(buf); {
		case errors.Is(err, os.ErrDeadlineExceeded):
			_, err = out.Write(nil)
		case n == 0:
			return arrived, time.Since(began), err
		default:
			arrived++
		}
	}
	return 0, 0, errors.Join(err, ctx.Err())
}

// holdBurst keeps the receiver from losing packets itself.
func holdBurst(c *net.UDPConn) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20) })
	return errors.Join(failed, err)
}
