// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// A node must be able to change or cut off its upstream server at any moment. A change of primary_conninfo would need
// the startup process, which may be stuck in replay. So that setting only names a service, and the "upstream file" is
// the libpq service file that defines it, which libpq reads at each connection attempt (PROTOCOL 1.8).
//
// The file either names an upstream, or is "parked": it names a local socket that never answers. A "fence" parks it,
// and then ends the WAL receivers that may have read it before (fence.go).

// ErrNotParked means that the file is not parked and so cannot get an upstream. It is always parked in between (1.8),
// because the WAL receivers of the old upstream must have exited before there is a new one.
var ErrNotParked = errors.New("upstream file is not parked")

// Target describes an upstream to connect to.
type Target struct {
	Addr     string // an IP address: a DNS lookup could block the WAL receiver
	Port     int
	AppName  string // the name in synchronous_standby_names (3.1.b), or one that is in no list
	Password string
	Options  string // settings of the WAL sender

	DirectTLS bool // both ends can begin TLS without asking first, which saves a round trip

	NoSlotSync bool // there is no slot sync worker to look for among all the sessions
}

// FileOptions describe the upstream file.
type FileOptions struct {
	Path       string   // what PGSERVICEFILE names
	UserFile   string   // the user's own service file, from which all other groups are copied; "" for none
	ParkingDir string   // the directory of the parking socket
	Parking    *Parking // is notified when the file is parked or released; nil in tests
	User       string   // the replication role
	Insecure   bool     // no TLS: PGQUORUM_REPLICATION_TLS=off
}

// File is the upstream file. It is safe for concurrent use.
type File struct {
	opt FileOptions

	mu     sync.Mutex
	parked bool    // the parked form is known to be in place
	last   *string // the user's groups, as they could last be read

	target   *Target // nil: the file is parked, or should be
	password string  // if set, it replaces that of every Target
}

// NewFile returns the file, parked.
func NewFile(o FileOptions) (*File, error) {
	f := &File{opt: o}
	if err := f.Park(); err != nil {
		return nil, err
	}
	return f, nil
}

// Park renames the parked form into place. New connection attempts go to the parking socket. One that has begun
// already may still use the old file, so parking alone is not a fence.
func (f *File) Park() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.parked, f.target = false, nil
	if f.opt.Parking != nil {
		f.opt.Parking.Hold()
	}
	err := f.write([][2]string{
		{"host", f.opt.ParkingDir},
		{"hostaddr", ""}, // PGHOSTADDR would beat a socket
		{"port", strconv.Itoa(parkingPort)},
		{"user", f.opt.User},
		{"password", ""},
		{"application_name", "parked"},
		{"sslmode", "disable"},
		{"channel_binding", "disable"},
		{"connect_timeout", "0"}, // it is meant to wait
		{"options", ""},
	})
	f.parked = err == nil
	return err
}

// Parked reports whether the file is parked.
func (f *File) Parked() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.parked
}

// setTarget renames a file with an upstream into place.
func (f *File) setTarget(o Target) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.parked {
		return fmt.Errorf("set upstream %s: %w", o.Addr, ErrNotParked)
	}
	if err := f.writeTarget(o); err != nil {
		return err
	}
	f.parked, f.target = false, &o
	if f.opt.Parking != nil {
		f.opt.Parking.Release()
	}
	return nil
}

// writeTarget writes the file with an upstream. The caller holds f.mu.
func (f *File) writeTarget(o Target) error {
	ssl, binding := "require", "require"
	if f.opt.Insecure {
		ssl, binding = "disable", "disable"
	}
	if o.Addr == "" || o.Port <= 0 || o.AppName == "" {
		return fmt.Errorf("set upstream %q: address, port and name are needed", o.Addr)
	}
	group := [][2]string{
		{"host", o.Addr},
		{"hostaddr", o.Addr},
		{"port", strconv.Itoa(o.Port)},
		{"user", f.opt.User},
		{"password", cmp.Or(f.password, o.Password)},
		{"application_name", o.AppName},
		{"sslmode", ssl},
		{"channel_binding", binding},
		{"connect_timeout", "5"},
		{"tcp_user_timeout", "5000"}, // for unacknowledged TCP data
		{"keepalives_idle", "5"},     // for a missing reply: wal_receiver_timeout applies only while streaming
		{"keepalives_interval", "1"},
		{"options", o.Options},
	}
	if o.DirectTLS && !f.opt.Insecure {
		group = append(group, [2]string{"sslnegotiation", "direct"})
	}
	if err := f.write(group); err != nil {
		return fmt.Errorf("set upstream %s: %w", o.Addr, err)
	}
	return nil
}

// write writes our group and the user's others, and renames the file into place.
func (f *File) write(group [][2]string) error {
	text, err := conf.ServiceGroup(conf.Service, filepath.Join(f.opt.ParkingDir, "none"), group)
	if err != nil {
		return fmt.Errorf("write upstream file: %w", err)
	}
	if others, err := f.userSections(); err == nil {
		f.last = &others
	} else if f.last == nil { // at the start. Later it must not stop a fence
		return err
	}
	// No fsync: the file is written again before every start of Postgres.
	if err := durable.Replace(f.opt.Path, []byte(text+*f.last)); err != nil {
		return fmt.Errorf("write upstream file: %w", err)
	}
	return nil
}

// userSections are all other groups of the user's service file.
func (f *File) userSections() (string, error) {
	if f.opt.UserFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(f.opt.UserFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read user's service file: %w", err)
	}
	return conf.OtherGroups(string(text)), nil
}
