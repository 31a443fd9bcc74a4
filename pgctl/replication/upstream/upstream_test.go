// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/procfs"
)

func testFile(t *testing.T) (*File, FileOptions) {
	t.Helper()
	dir := t.TempDir()
	o := FileOptions{
		Path: filepath.Join(dir, "service.conf"), UserFile: filepath.Join(dir, "user.conf"),
		ParkingDir: filepath.Join(dir, "parked"), User: "repl",
	}
	user := "junk=before\n[other]\nhost=a\n\n[pgquorum]\nhost=evil\n[third]\nport=1\n"
	if err := os.WriteFile(o.UserFile, []byte(user), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := NewFile(o)
	if err != nil {
		t.Fatal(err)
	}
	return f, o
}

func TestParkAndSetTarget(t *testing.T) {
	f, o := testFile(t)
	read := func() string {
		b, err := os.ReadFile(o.Path)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	parked := read()
	for _, want := range []string{
		"[pgquorum]\nhost=" + o.ParkingDir + "\n", "\nhostaddr=\n", "\nport=5432\n", "\nsslrootcert=" + o.ParkingDir + "/none\n",
		"\ntarget_session_attrs=any\n", "\ngssencmode=disable\n", "\noptions=\n", "\n[other]\nhost=a\n", "[third]\nport=1\n",
	} {
		if !strings.Contains(parked, want) {
			t.Errorf("parked file lacks %q:\n%s", want, parked)
		}
	}
	if strings.Contains(parked, "evil") || strings.Contains(parked, "junk") {
		t.Errorf("parked file holds the user's group of our name:\n%s", parked)
	}
	good := Target{Addr: "10.0.0.1", Port: 5433, Password: "p=w #d", AppName: "pg2.00.e1"}
	for _, bad := range []Target{
		{Port: 1, AppName: "a"},
		{Addr: "10.0.0.1", AppName: "a"},
		{Addr: "10.0.0.1", Port: 1, AppName: "a\nhost=x"},
		{Addr: "10.0.0.1", Port: 1, AppName: "a", Password: " x"},
		{Addr: "10.0.0.1", Port: 1, AppName: strings.Repeat("a", 2000)},
	} {
		if err := f.setTarget(bad); err == nil || read() != parked || !f.Parked() {
			t.Errorf("target %+v: %v", bad, err)
		}
	}
	if err := f.setTarget(good); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"hostaddr=10.0.0.1\n", "password=p=w #d\n", "application_name=pg2.00.e1\n", "sslmode=require\nchannel_binding=require\n", "[other]"} {
		if !strings.Contains(read(), want) {
			t.Errorf("the file with a target lacks %q:\n%s", want, read())
		}
	}
	if err := f.setTarget(good); !errors.Is(err, ErrNotParked) {
		t.Error("a target was set twice without parking", err)
	}
	if err := f.Park(); err != nil || read() != parked {
		t.Error(err)
	}
}

// TestSilentUpstream: before it streams, a WAL receiver has no time limit of its own. Only the kernel can tell it that
// its connection has vanished, and it does so in time only if the file asks for that.
func TestSilentUpstream(t *testing.T) {
	f, o := testFile(t)
	if err := f.setTarget(Target{Addr: "10.0.0.1", Port: 5432, AppName: "pg2.00.e1"}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(o.Path)
	if err != nil {
		t.Fatal(err)
	}
	set := map[string]int{"keepalives": 1, "keepalives_idle": 7200, "keepalives_interval": 75, "keepalives_count": 9} // by libpq and Linux
	for line := range strings.SplitSeq(string(text), "\n") {
		name, value, _ := strings.Cut(line, "=")
		if n, err := strconv.Atoi(value); err == nil && (n > 0 || name == "keepalives") {
			set[name] = n
		}
	}
	// Linux gives up after the last probe. With a user timeout it does so when that has passed and one probe went
	// unanswered.
	seconds := set["keepalives_idle"] + set["keepalives_count"]*set["keepalives_interval"]
	if ms := set["tcp_user_timeout"]; ms > 0 {
		seconds = max(ms/1000, set["keepalives_idle"]+set["keepalives_interval"])
	}
	if set["keepalives"] == 0 || seconds > 30 {
		t.Errorf("it waits for %d s or more:\n%s", seconds, text)
	}
}

func TestEnv(t *testing.T) {
	in := []string{"PATH=/bin", "PGHOSTADDR=1.2.3.4", "PGDATA=/d", "PG_MAJOR=18", "PGPASSWORD=x", "PGSERVICEFILE=/other", "HOME=/root", "PGPORT=5433", "PGTARGETSESSIONATTRS=primary"}
	in = append(in, "PGBACKREST_STANZA=shop", "PGCONNECT_TIMEOUT=1")
	out := Env(in, "/s/service.conf")
	for _, want := range []string{"PATH=/bin", "PGDATA=/d", "PG_MAJOR=18", "PGSERVICEFILE=/s/service.conf", "HOME=/root", "PGBACKREST_STANZA=shop"} {
		if !slices.Contains(out, want) {
			t.Errorf("lacks %s", want)
		}
	}
	size := 0
	for _, kv := range out {
		size += len(kv)
		if strings.HasPrefix(kv, "PGHOSTADDR") || strings.HasPrefix(kv, "PGTARGET") || strings.HasPrefix(kv, "PGPASS") || strings.HasPrefix(kv, "PGCONNECT") {
			t.Errorf("holds %s", kv)
		}
	}
	if size < titleSpace {
		t.Errorf("only %d bytes for titles", size)
	}
	if again := Env(out, "/s/service.conf"); !slices.Equal(again, out) {
		t.Error("not idempotent")
	}
	if s := Settings(in); s["port"] != "5433" {
		t.Error(s)
	}
}

func TestParking(t *testing.T) {
	dir, err := os.MkdirTemp("/tmp", "pgq")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	p, err := NewParking(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	var conns []net.Conn
	for range maxParked + 3 {
		c, err := net.Dial("unix", SocketPath(dir, 5432))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("hello")); err != nil {
			t.Fatal(err)
		}
		conns = append(conns, c)
	}
	until(t, "the oldest are closed", func() bool { return p.Parked() == maxParked })
	conns[len(conns)-1].Close()
	until(t, "one that hung up is forgotten", func() bool { return p.Parked() == maxParked-1 })
	p.Release()
	until(t, "all are closed", func() bool { return p.Parked() == 0 })
	late, err := net.Dial("unix", SocketPath(dir, 5432))
	if err != nil {
		t.Fatal(err)
	}
	conns = append([]net.Conn{late}, conns...)
	for _, c := range conns[:len(conns)-1] {
		_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
		if n, err := c.Read(make([]byte, 1)); n != 0 || os.IsTimeout(err) {
			t.Fatal("a parked connection was answered or kept", n, err)
		}
		c.Close()
	}
}

func until(t *testing.T, what string, f func() bool) {
	t.Helper()
	for end := time.Now().Add(5 * time.Second); !f(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out: " + what)
		}
	}
}

func TestFenceWithoutPostgres(t *testing.T) {
	f, _ := testFile(t)
	if _, err := Fence(context.Background(), f, 0); err != nil {
		t.Error(err)
	}
	if _, err := Fence(context.Background(), f, 1<<22); !errors.Is(err, procfs.ErrNoPostmaster) {
		t.Error(err)
	}
}

// Parked is the number of connections that wait now.
func (p *Parking) Parked() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}
