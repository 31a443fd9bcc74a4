// SPDX-License-Identifier: Apache-2.0

package perimeter

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

var addr, prefix = netip.MustParseAddr, netip.MustParsePrefix

func container() Networks {
	return Networks{
		Own:     []netip.Prefix{prefix("127.0.0.1/8"), prefix("172.18.0.3/16"), prefix("::1/128"), prefix("fd01::3/64"), prefix("fe80::3/64")},
		Routers: []netip.Addr{addr("172.18.0.1"), addr("fd01::1")},
	}
}

func TestWhoIsRejected(t *testing.T) {
	p := New([]netip.Prefix{prefix("192.0.2.0/24")}, container)
	for address, want := range map[string]bool{
		"127.0.0.1": false, "::1": false, "172.18.0.7": false, "fd01::7": false, "192.0.2.9": false,
		"172.18.0.1": true, "fd01::1": true, "172.19.0.2": true, "10.0.0.2": true, "fd00::2": true, "fe80::1": true, "127.74.0.2": true,
	} {
		if got := contains(p.Plan().Rejected, addr(address)); got != want {
			t.Errorf("%s is rejected: %t", address, got)
		}
	}
	if p.IsInside(addr("192.0.2.9")) || p.IsInside(addr("172.18.0.1")) || !p.IsInside(addr("172.18.0.7")) {
		t.Error("only a gateway on the container's own network may do without tunnels")
	}
	all := New([]netip.Prefix{prefix("0.0.0.0/0"), prefix("::/0")}, container)
	if got := all.Plan().Rejected; !slices.Equal(got, []netip.Prefix{Aliases}) {
		t.Errorf("everybody is admitted, which rejects %v", got)
	}
}

// TestRejectedAtRandom tries the addresses on both sides of each edge.
func TestRejectedAtRandom(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	network := func() netip.Prefix {
		var bytes [16]byte
		for i := range bytes {
			bytes[i] = byte(random.Uint32())
		}
		a, _ := netip.AddrFromSlice(bytes[:4+12*random.IntN(2)])
		return netip.PrefixFrom(a, 1+random.IntN(a.BitLen()))
	}
	for range 200 {
		own := []netip.Prefix{network(), network()}
		n, admitted := Networks{Own: own, Routers: []netip.Addr{own[0].Masked().Addr()}}, []netip.Prefix{network().Masked(), network().Masked()}
		got := rejected(n, admitted)
		for _, edge := range slices.Concat(got, own, admitted) {
			for _, a := range []netip.Addr{edge.Addr(), edge.Masked().Addr().Prev(), edge.Addr().Next()} {
				want := Aliases.Contains(a) || (!n.IsInside(a) && !contains(admitted, a))
				if a.IsValid() && contains(got, a) != want {
					t.Fatalf("in %+v, with %v: %s is rejected: %t", n, admitted, a, !want)
				}
			}
		}
	}
}

func TestOldGatewayIsAdmittedWhileLinked(t *testing.T) {
	for _, old := range []netip.Addr{addr("10.0.0.2"), addr("172.18.0.1")} {
		p := New(nil, container)
		removeFirst, removeSecond := p.AddDirect(old), p.AddDirect(old)
		removeFirst()
		if rejected := p.Plan().Rejected; contains(rejected, old) || !contains(rejected, addr("10.0.0.3")) {
			t.Errorf("with a link from %s, it rejects %v", old, rejected)
		}
		removeSecond()
		if !contains(p.Plan().Rejected, old) {
			t.Errorf("%s is still admitted", old)
		}
	}
}

func TestAliases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, machine, similar := New(nil, container), addr("10.0.0.2"), addr("fd00::2")
		alias, remove := p.AddTunnels(machine, "db2")
		other, _ := p.AddTunnels(similar, "")
		if alias != addr("127.74.0.2") || other != addr("127.74.0.3") || p.Behind(other) != similar || p.Behind(machine) != machine {
			t.Fatalf("the aliases are %s and %s", alias, other)
		}
		before := p.Plan()
		if !contains(before.Rejected, machine) {
			t.Error("a gateway with tunnels has opened the port to its machine")
		}
		remove()
		time.Sleep(aliasGrace / 2)
		p.Plan()
		_, remove = p.AddTunnels(machine, "")
		time.Sleep(2 * aliasGrace)
		if now := p.Plan(); !slices.Equal(now.Gateways, before.Gateways) {
			t.Errorf("a new link has changed %v to %v", before.Gateways, now.Gateways)
		}
		remove()
		time.Sleep(2 * aliasGrace)
		if len(p.Plan().Gateways) != 1 || p.AliasOf(machine).IsValid() || p.AliasOf(similar) != other {
			t.Errorf("long after one link, it has %v", p.Plan().Gateways)
		}
	})
}

func TestParseRouters(t *testing.T) {
	routes4 := fmt.Sprintf("Iface\tDestination\tGateway \tFlags\neth0\t00000000\t%08X\t0003\neth0\t000012AC\t00000000\t0001\n",
		binary.NativeEndian.Uint32([]byte{172, 18, 0, 1}))
	const none = "00000000000000000000000000000000"
	routes6 := "fd010000000000000000000000000000 40 " + none + " 00 " + none + " 00000100 eth0\n" +
		none + " 00 " + none + " 00 fd010000000000000000000000000001 00000400 eth0\n"
	if got := parseRouters(routes4, routes6); !slices.Equal(got, container().Routers) {
		t.Errorf("the routers are %v", got)
	}
}
