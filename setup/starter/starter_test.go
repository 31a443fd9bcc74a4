// SPDX-License-Identifier: Apache-2.0

package starter

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// The states of a container, and its networks, as Docker prints them.
const (
	running  = `{"Running": true, "Error": ""}`
	stopped  = `{"Running": false, "Error": ""}`
	stranded = `{"Running": false, "Error": "failed to bind host port 10.0.0.2:7432/tcp: cannot assign requested address"}`
	occupied = `{"Running": false, "Error": "failed to bind host port 10.0.0.2:7432/tcp: address already in use"}`

	joined = `{"shop_default": {"IPAMConfig": {"IPv4Address": "172.20.0.9"}, "Aliases": ["db2"], "IPAddress": "172.20.0.9"}, "shop_back": {}}`
	lost   = `{"shop_back": {}}`

	restart = "/containers/c1/restart"
	connect = `/networks/shop_default/connect{"Container":"c1","EndpointConfig":{"IPAMConfig":{"IPv4Address":"172.20.0.9"},"Aliases":["db2"]}}`
)

// moment is what a look finds, and what it has to ask of Docker.
type moment struct {
	state, networks string
	hasAddress      bool
	want            string
}

// fakeDocker has the container c1, of the service db-node.
type fakeDocker struct {
	mu    sync.Mutex
	now   moment
	posts []string
}

func (f *fakeDocker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	const ours = `{"label":["com.docker.compose.project=shop","com.docker.compose.service=db-node","com.docker.compose.oneoff=False"]}`
	switch {
	case r.Method == http.MethodPost:
		body, _ := io.ReadAll(r.Body)
		f.posts = append(f.posts, r.URL.Path+string(body))
	case r.URL.Path == "/containers/c1/json":
		fmt.Fprintf(w, `{"Name": "/node", "State": %s, "NetworkSettings": {"Networks": %s}, "HostConfig": {"PortBindings":
			{"7432/tcp": [{"HostIp": "10.0.0.2"}], "8008/tcp": [{"HostIp": "127.0.0.2"}, {"HostIp": ""}, {"HostIp": "::"}]}}}`, f.now.state, f.now.networks)
	case r.FormValue("filters") == ours && r.FormValue("all") == "true":
		fmt.Fprint(w, `[{"Id": "gone"}, {"Id": "c1"}]`)
	case r.URL.Path == "/containers/json":
		fmt.Fprint(w, `[]`)
	default:
		http.NotFound(w, r)
	}
}

// advance returns the requests of the last moment.
func (f *fakeDocker) advance(next moment) (posts string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	posts = strings.Join(f.posts, " ")
	f.now, f.posts = next, nil
	return posts
}

func serve(t *testing.T, handler http.Handler) docker {
	t.Chdir(t.TempDir()) // the whole path may be too long for a socket
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", "socket")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return newDocker("socket")
}

// TestLooks starts the starter anew for each look, as a reboot does.
func TestLooks(t *testing.T) {
	whole := moment{running, joined, true, ""}
	fake := &fakeDocker{}
	d := serve(t, fake)
	for name, moments := range map[string][]moment{
		"a late address":        {whole, {stranded, joined, false, ""}, {stranded, joined, true, restart}, whole, {stopped, joined, true, ""}},
		"before the first look": {{stranded, joined, true, restart}},
		"a start that fails":    {whole, {stranded, joined, true, restart}, {stranded, joined, true, restart}, {occupied, joined, true, ""}},
		"the user's stop":       {whole, {stopped, joined, false, ""}, {stopped, joined, true, ""}},
		"the user's disconnect": {whole, {stranded, joined, true, restart}, whole, {running, lost, true, ""}, {stranded, lost, true, restart}},
		"a lost network":        {whole, {stranded, lost, false, ""}, {stranded, lost, true, connect + " " + restart}, whole},
		"a start without it":    {whole, {stranded, lost, false, ""}, {running, lost, false, ""}, {running, lost, true, connect + " " + restart}, whole},
		"and then a stop":       {whole, {stranded, lost, false, ""}, {stopped, lost, true, connect}, {stopped, joined, true, ""}},
	} {
		file := filepath.Join(t.TempDir(), "memory")
		for i, now := range moments {
			s := starter{
				docker: d, project: "shop", services: []string{"db", "db-node"}, log: slog.New(slog.DiscardHandler),
				file: file, awaited: map[string]netip.Addr{}, addresses: now.addresses,
			}
			s.stored, _ = os.ReadFile(file)
			fake.advance(now)
			err := s.look(t.Context())
			if got := fake.advance(now); err != nil || got != now.want {
				t.Errorf("%s, look %d: got %q (%v), want %q", name, i+1, got, err, now.want)
			}
		}
		if text, err := os.ReadFile(file); err != nil || !json.Valid(text) {
			t.Errorf("%s: the memory is %q (%v)", name, text, err)
		}
	}
}

func (m moment) addresses() ([]netip.Addr, error) {
	if m.hasAddress {
		return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
	}
	return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
}

func TestLookFailsWithoutDocker(t *testing.T) {
	s := starter{docker: serve(t, http.NotFoundHandler()), services: []string{"db"}, addresses: moment{}.addresses}
	if err := s.look(t.Context()); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("got %v", err)
	}
}

func TestMachineAddresses(t *testing.T) {
	if addresses, err := machineAddresses(); !slices.Contains(addresses, netip.MustParseAddr("127.0.0.1")) {
		t.Errorf("got %v, %v", addresses, err)
	}
}
