// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// To cut off sessions or WAL receivers, a node must find all of them, even if Postgres answers no query. So it reads
// /proc, where a child's "title", the command line that ps shows, tells what it is.
//
// No process may be missed, so all of /proc is scanned: the kernel's "children" file may omit one while its siblings
// exit. That happens during a failover, with perhaps thousands of backends, hence the raw system calls and reused
// buffers. A PID may be reused, so a process is identified by its PID and start time.

// ticksPerSecond is the unit of start times in /proc: USER_HZ, 100 on every Linux that runs Postgres.
const ticksPerSecond = 100

// Process is one process as /proc showed it.
type Process struct {
	PID     int
	Parent  int
	State   byte   // R, S, D, T, Z, X …
	Threads int    // live threads, the leader included
	Start   uint64 // in ticks of 10 ms since boot; with PID it identifies a process
	Title   string // only where titles were asked for
	comm    [15]byte
	cpuTime uint64 // CPU time when Title was first seen; see TitleSettled
}

// Comm is the name of the program, cut to 15 bytes: the one thing about a process of another user that needs no
// capability to be read.
func (p Process) Comm() string { return string(bytes.TrimRight(p.comm[:], "\x00")) }

// IsPostgres reports whether the process is one of a server. It goes by the name, because nothing else of another user's
// process is readable without a capability.
func (p Process) IsPostgres() bool {
	name := p.Comm()
	return name == "postgres" || name == "postmaster" || strings.HasPrefix(name, ".postgres") // a nix wrapper's
}

// Dead reports whether the process only waits to be reaped. A thread group leader can be a zombie while its other
// threads still exit, hence the thread count.
func (p Process) Dead() bool {
	return p.State == 'X' || p.State == 'x' || (p.State == 'Z' && p.Threads <= 1)
}

// Reader reads /proc without allocating for processes that are of no interest. It is not safe for
// concurrent use.
type Reader struct {
	buf  [4096]byte
	dirs [32768]byte
	path []byte
	pids []int
}

// NewReader returns a reader of /proc.
func NewReader() *Reader { return &Reader{path: make([]byte, 0, 64)} }

// Now is the time since boot in the unit of Process.Start.
func Now() (uint64, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, fmt.Errorf("read boot clock: %w", err)
	}
	return uint64(t.Sec)*ticksPerSecond + uint64(t.Nsec)/(1_000_000_000/ticksPerSecond), nil
}

// Children returns the children of parent, with titles. A child that lives during the whole call is never left out.
func (r *Reader) Children(parent int) (children []Process, err error) {
	if err := r.list(); err != nil {
		return nil, err
	}
	for _, pid := range r.pids {
		p, err := r.stat(pid)
		if err != nil {
			return nil, err
		}
		if p.PID == 0 || p.Parent != parent {
			continue
		}
		r.readTitle(&p)
		children = append(children, p)
	}
	return children, nil
}

// FirstChild returns the child of parent with the lowest PID whose title matches, or the zero Process. Auxiliary processes
// are usually found without reading the sessions.
func (r *Reader) FirstChild(parent int, matches func(title string) bool) (Process, error) {
	if err := r.list(); err != nil {
		return Process{}, err
	}
	for _, pid := range r.pids {
		p, err := r.stat(pid)
		if err != nil {
			return Process{}, err
		}
		if p.PID != 0 && p.Parent == parent {
			p.Title = r.Title(pid)
			if matches(p.Title) {
				return p, nil
			}
		}
	}
	return Process{}, nil
}

// list fills r.pids with every pid in /proc.
func (r *Reader) list() error {
	fd, err := unix.Open("/proc", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /proc: %w", err)
	}
	defer func() { _ = unix.Close(fd) }()
	r.pids = r.pids[:0]
	for {
		n, err := unix.Getdents(fd, r.dirs[:])
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read /proc: %w", err)
		}
		if n == 0 {
			return nil
		}
		// A linux_dirent64 has its length at byte 16, and its name from byte 19 on.
		for b := r.dirs[:n]; len(b) > 19; {
			size := int(b[16]) | int(b[17])<<8
			if size < 20 || size > len(b) {
				return errors.New("read /proc: broken directory entry")
			}
			name := b[19:size]
			if i := bytes.IndexByte(name, 0); i >= 0 {
				name = name[:i]
			}
			if pid, ok := parseDecimal(name); ok {
				r.pids = append(r.pids, pid)
			}
			b = b[size:]
		}
	}
}

func parseDecimal(b []byte) (int, bool) {
	if len(b) == 0 || len(b) > 9 {
		return 0, false
	}
	n := 0
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + int(c-'0')
	}
	return n, true
}

// read reads /proc/pid/file once, and returns nothing if the process is gone. Other errors are returned: an unreadable
// process must not pass for a dead one.
func (r *Reader) read(pid int, file string) ([]byte, error) {
	r.path = append(r.path[:0], "/proc/"...)
	r.path = strconv.AppendInt(r.path, int64(pid), 10)
	r.path = append(r.path, '/')
	r.path = append(r.path, file...)
	fd, err := unix.Open(string(r.path), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, r.ignoreGone(err)
	}
	defer func() { _ = unix.Close(fd) }()
	for {
		n, err := unix.Read(fd, r.buf[:])
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, r.ignoreGone(err)
		default:
			return r.buf[:n], nil
		}
	}
}

// ignoreGone wraps err, or returns nil if it means that the process is gone.
func (r *Reader) ignoreGone(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) {
		return nil
	}
	return fmt.Errorf("read %s: %w", r.path, err)
}

// Stat reads one process; false when there is none, or it cannot be read.
func (r *Reader) Stat(pid int) (Process, bool) {
	p, err := r.stat(pid)
	return p, err == nil && p.PID != 0
}

// stat reads one process; the zero one when it is gone.
func (r *Reader) stat(pid int) (Process, error) {
	b, err := r.read(pid, "stat")
	if err != nil || len(b) == 0 {
		return Process{}, err
	}
	p, ok := parseStat(b)
	if !ok || p.PID != pid {
		return Process{}, fmt.Errorf("read process %d: its status is %q", pid, b)
	}
	return p, nil
}

// parseStat parses a line of /proc/PID/stat. The command name is in parentheses and may contain anything, so fields are
// counted from the last one.
func parseStat(b []byte) (Process, bool) {
	open, end := bytes.IndexByte(b, '('), bytes.LastIndexByte(b, ')')
	if open < 2 || end < open || len(b) < end+4 {
		return Process{}, false
	}
	pid, ok := parseDecimal(b[:open-1])
	if !ok {
		return Process{}, false
	}
	p := Process{PID: pid, State: b[end+2]}
	copy(p.comm[:], b[open+1:end])
	rest := b[end+4:]
	for field := 4; ; field++ {
		j := bytes.IndexByte(rest, ' ')
		if j < 0 {
			return Process{}, false
		}
		switch field {
		case 4:
			p.Parent, ok = parseDecimal(rest[:j])
		case 20:
			p.Threads, ok = parseDecimal(rest[:j])
		case 22:
			for _, c := range rest[:j] {
				p.Start = p.Start*10 + uint64(c-'0')
			}
			return p, true
		}
		if !ok {
			return Process{}, false
		}
		rest = rest[j+1:]
	}
}

// readTitle reads the title of a process that was just found.
func (r *Reader) readTitle(p *Process) {
	p.Title = r.Title(p.PID)
	if !TitleComplete(p.Title) {
		p.cpuTime = r.cpuTime(p.PID)
	}
}

// Title returns the process title, argv[0]. It is empty once the process has released its memory.
func (r *Reader) Title(pid int) string {
	shown := r.commandName(pid)
	if strings.HasPrefix(shown, titlePrefix) {
		return shown
	}
	return cmp.Or(r.hiddenTitle(pid), shown)
}

// commandName returns argv[0] as the kernel has it.
func (r *Reader) commandName(pid int) string {
	b, _ := r.read(pid, "cmdline")
	return firstArgument(b)
}

func firstArgument(arguments []byte) string {
	first, _, _ := bytes.Cut(arguments, []byte{0})
	return string(bytes.TrimRight(first, " "))
}

// Alive reports whether p is still alive, and its PID has not been reused.
func (r *Reader) Alive(p Process) bool {
	q, ok := r.Stat(p.PID)
	return ok && q.Start == p.Start && !q.Dead()
}

// Signal sends a signal to p and to nothing else: a pid that was given to another process meanwhile is left alone. A
// process that is gone is not an error.
func (r *Reader) Signal(p Process, sig unix.Signal) error {
	fd, err := unix.PidfdOpen(p.PID, 0)
	switch {
	case errors.Is(err, unix.ESRCH):
		return nil
	case err != nil: // an old kernel or a seccomp filter; the pid is milliseconds old
		if !r.Alive(p) {
			return nil
		}
		err = unix.Kill(p.PID, sig)
	default:
		defer func() { _ = unix.Close(fd) }()
		if !r.Alive(p) { // if p still lives after the pidfd was opened, that refers to p
			return nil
		}
		err = unix.PidfdSendSignal(fd, sig, nil, 0)
	}
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("signal process %d: %w", p.PID, err)
	}
	return nil
}
