// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/gate"
	"github.com/pgquorum/pgquorum/pgctl/proc"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
	"github.com/pgquorum/pgquorum/pgctl/promote"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Fenced is the result of a fence: how far this node's WAL reaches.
type Fenced struct {
	Position cluster.Position // valid when Known
	Known    bool             // false: a WAL receiver has not ended, or the WAL could not be read (PROTOCOL 5.2.f)
	Claim    bool             // Position is where the WAL ends, but the data are not consistent: see wal.ErrInconsistent
	Why      string           // when not Known
	Highest  cluster.Timeline // the highest timeline in any file; 0 when it could not be read
	Backlog  uint64           // bytes of WAL that are not replayed yet
}

const (
	// fenceLimit is how long a fence waits for the WAL receivers; then the node's position is unknown (PROTOCOL 5.2.b).
	fenceLimit = 500 * time.Millisecond
	// killAfter is when WAL receivers that do not end are killed.
	killAfter = 5 * time.Second
)

func (p *Postgres) openUpstream() error {
	dir := filepath.Join(p.opt.RunDir, "parked")
	var err error
	if p.parking, err = upstream.NewParking(dir); err != nil {
		return err
	}
	user := filepath.Join(proc.Variable(p.opt.Env, "HOME"), ".pg_service.conf")
	if f := proc.Variable(p.opt.Env, "PGSERVICEFILE"); f != "" {
		user = f
	}
	p.file, err = upstream.NewFile(upstream.FileOptions{
		Path: p.serviceFile(), UserFile: user, ParkingDir: dir, Parking: p.parking, User: p.opt.ReplUser, Insecure: !p.opt.ReplTLS,
	})
	if err != nil {
		return errors.Join(err, p.parking.Close())
	}
	return nil
}

// Close closes what New has opened. Postgres must have ended.
func (p *Postgres) Close() error { return p.parking.Close() }

// Park points the upstream file at the parking socket, so that new WAL receivers find no upstream. Only Fence ends
// those that run.
func (p *Postgres) Park() error { return p.file.Park() }

// Parked reports whether the upstream file names the parking socket.
func (p *Postgres) Parked() bool { return p.file.Parked() }

// Order points a parked node at the upstream that listens at addr (PROTOCOL 1.8), where it appears under the name app. The
// caller has compared both histories (5.5.c) and made its promise durable.
func (p *Postgres) Order(addr string, port int, app string) error {
	o := upstream.Order{Addr: addr, Port: port, AppName: app, Password: string(p.creds().Replication)}
	o.Options = conf.PeerOptions                                // the slot sync worker logs in to database postgres
	if _, set := p.userSettings()["wal_sender_timeout"]; !set { // for standbys alone: clones and logical consumers may be slow to answer
		o.Options += " -c wal_sender_timeout=5s"
	}
	return upstream.Give(p.file, p.Pid(), o)
}

// Fence parks a standby, ends all its earlier WAL receivers, and reads how far its WAL reaches (PROTOCOL 5.2.b). The
// promise must be durable before. After an error the node is not fenced: it may still acknowledge commits.
func (p *Postgres) Fence(ctx context.Context) (Fenced, error) {
	begin := time.Now()
	limited, cancel := context.WithTimeout(ctx, fenceLimit)
	defer cancel()
	receivers, err := upstream.Fence(limited, p.file, p.Pid())
	if err = p.overdue(begin, receivers, err); err != nil {
		return Fenced{Why: "a wal receiver has not ended"}, err
	}
	return p.Position(ctx), nil
}

// overdue kills WAL receivers that have not ended although fences have waited for them for killAfter. Postgres ends
// when that happens, and the position can then be read from its files.
func (p *Postgres) overdue(begin time.Time, receivers *procfs.Ending, fenced error) error {
	p.mu.Lock()
	if !errors.Is(fenced, upstream.ErrNotGone) {
		p.unfenced = time.Time{}
	} else if p.unfenced.IsZero() {
		p.unfenced = begin
	}
	since := p.unfenced
	p.mu.Unlock()
	waited := time.Since(since)
	if since.IsZero() || waited < p.killAfter {
		return fenced
	}
	p.opt.Log.Warn("wal receiver does not end: it is killed, which ends postgres, if it is one", "reason", fenced.Error())
	return errors.Join(fenced, receivers.Kill(waited > 4*p.killAfter))
}

// Position is the end of the last complete WAL record on disk (PROTOCOL 1.5, 5.2.d). Ask for it only after a fence if
// the standby runs, and only after Gone if Postgres is down.
func (p *Postgres) Position(ctx context.Context) Fenced {
	out := Fenced{}
	out.Highest, _ = p.HighestTimeline()
	var end wal.EndResult
	var err error
	if pid := p.Pid(); pid != 0 && !p.isUnopened() {
		end, out.Backlog, err = p.runningPosition(ctx, pid)
	} else if err = p.dir.SyncWAL(); err == nil {
		end, _, err = wal.EndOfDirectory(p.opt.DataDir)
		p.mu.Lock()
		p.created = end.Tablespaces
		p.mu.Unlock()
	}
	if err != nil {
		out.Why = err.Error()
		if errors.Is(err, wal.ErrInconsistent) {
			out.Position, out.Claim = end.Position, true
		}
		return out
	}
	out.Position, out.Known = end.Position, true
	return out
}

// FlushedInFiles is how much WAL a running standby has on disk at least. It needs no session.
func (p *Postgres) FlushedInFiles() (cluster.Position, error) {
	end, _, err := wal.EndOfDirectory(p.opt.DataDir)
	if err != nil {
		return cluster.Position{}, fmt.Errorf("read the end of wal: %w", err)
	}
	return end.Position, p.dir.SyncWAL() // after it was read, because more is coming
}

func (p *Postgres) runningPosition(ctx context.Context, pid int) (end wal.EndResult, backlog uint64, err error) {
	end, replay, err := upstream.Position(ctx, p.opt.DataDir, pid, p.asker())
	if err == nil && replay != 0 && end.LSN > replay {
		backlog = uint64(end.LSN - replay)
	}
	return end, backlog, err
}

// AddStubs writes stub history files for the timeline numbers between own and next, so that a promotion of this Postgres
// can only take next (PROTOCOL 5.6.b).
func (p *Postgres) AddStubs(own, next cluster.Timeline) error {
	p.plugging.Lock()
	defer p.plugging.Unlock()
	if err := wal.WriteStubs(p.dataFile("pg_wal"), own, next); err != nil {
		return fmt.Errorf("add stubs for the timelines between %d and %d: %w", own, next, err)
	}
	return nil
}

// Port is the port of the running Postgres, as its pid file says; 0 when none runs or it has only begun to start.
func (p *Postgres) Port() int {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if s == nil {
		return 0
	}
	_, port, err := s.address()
	if err != nil {
		return 0
	}
	return port
}

// gateOf returns the gate of the running server, and the process id of its postmaster.
func (p *Postgres) gateOf() (*gate.Gate, int, error) {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	if s == nil {
		return nil, 0, ErrNotRunning
	}
	dir, port, err := s.address()
	if err != nil {
		return nil, 0, err
	}
	return gate.New(gate.Options{
		HBAFile: p.confFile("pg_hba.conf"), Socket: upstream.SocketPath(dir, port),
		LocalRole: conf.LocalRole, ReplicationRole: p.opt.ReplUser, ClusterName: s.name, Standby: exists(p.dataFile("standby.signal")),
	}), s.child.Pid(), nil
}

// ErrNeedsWAL means that a standby has replayed what it has, and lets nobody in until it gets more WAL: its data are not consistent yet, or
// they know of an open transaction that has more than 64 subtransactions, or has locked a catalog that every login needs.
var ErrNeedsWAL = errors.New("postgres lets nobody in before the WAL goes on, or before a transaction that was open on the primary has ended")

// starved finds out that a server waits for WAL in vain, for longer than it takes to open it for clients. Either it has no upstream, or that
// refuses one WAL receiver after the other.
type starved struct {
	next, since time.Time
	receiver    int // the last one that was seen
	refused     int // how many before it were seen only once
}

func (w *starved) yet(postmaster int, parked bool) bool {
	const most, every = 5 * time.Second, 500 * time.Millisecond // a look at all processes takes some time
	now := time.Now()
	if now.Before(w.next) {
		return false
	}
	w.next = now.Add(every)
	receivers, err := procfs.OfKind(postmaster, procfs.KindReceiver)
	if err != nil || len(receivers) == 0 {
		w.since = time.Time{}
		return false
	}
	if !parked {
		if w.refused++; receivers[0].PID == w.receiver {
			w.refused = 0
		}
		w.since, w.receiver = time.Time{}, receivers[0].PID
		return w.refused >= int(most/every)
	}
	if w.since.IsZero() {
		w.since = now
	}
	return now.Sub(w.since) >= most
}

// letsNobodyIn ends the start of a standby that only more WAL, or its promotion, will open.
func (s *server) letsNobodyIn(elected bool) (done bool, err error) {
	if !elected {
		return false, ErrNeedsWAL
	}
	s.unopened.Store(true)
	return true, nil
}

// isUnopened reports whether this server was elected, and lets nobody in before its promotion.
func (p *Postgres) isUnopened() bool {
	p.mu.Lock()
	s := p.server
	p.mu.Unlock()
	return s != nil && s.unopened.Load() && !s.ready()
}

// CloseGateFor closes the gate, unless it is closed already: only our roles may connect, and every other session is
// ended (PROTOCOL 1.10). None of them begins another statement, but some may still be ending: GateGone waits for
// that. The same reload makes Postgres read these settings. They are not made durable, because every start writes
// them again.
func (p *Postgres) CloseGateFor(ctx context.Context, s Settings) error {
	p.gate.Lock()
	defer p.gate.Unlock()
	changed, err := p.writeManaged(s, false)
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	if p.isUnopened() { // there is nobody to end, and Postgres reads its files before it takes the signal for its promotion
		p.mu.Lock()
		p.closed, p.closing = true, nil
		p.mu.Unlock()
		return errors.Join(p.replace(p.confFile("pg_hba.conf"), p.HBAText(true)), p.reload())
	}
	p.mu.Lock()
	closed := p.closed && p.closing != nil
	p.mu.Unlock()
	switch {
	case !closed:
		return p.closeGate(ctx)
	case changed:
		return p.reload()
	}
	return nil
}

func (p *Postgres) closeGate(ctx context.Context) error {
	g, pid, err := p.gateOf()
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	p.mu.Lock()
	p.closed, p.closing = true, nil
	p.mu.Unlock()
	c, err := g.Close(ctx, pid, p.HBAText(true))
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.closing, p.unproved = c, g.Unproved()
	p.mu.Unlock()
	return nil
}

// GateGone waits until all sessions that the closing of the gate has ended are gone.
func (p *Postgres) GateGone(ctx context.Context) error {
	p.mu.Lock()
	c := p.closing
	p.mu.Unlock()
	if c == nil { // the gate has been closed since the server was started
		return nil
	}
	return c.Gone(ctx)
}

// OpenGate lets users in. It returns once new connections reach authentication.
func (p *Postgres) OpenGate(ctx context.Context) error {
	p.gate.Lock()
	defer p.gate.Unlock()
	return p.openGate(ctx)
}

// OpenGateFor opens the gate and makes Postgres read these settings with the same reload.
func (p *Postgres) OpenGateFor(ctx context.Context, s Settings) error {
	p.gate.Lock()
	defer p.gate.Unlock()
	if _, err := p.writeManaged(s, false); err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	return p.openGate(ctx)
}

func (p *Postgres) openGate(ctx context.Context) error {
	g, pid, err := p.gateOf()
	if err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	p.mu.Lock()
	p.closed, p.closing, p.unproved = false, nil, false
	p.mu.Unlock()
	return g.Open(ctx, pid, p.HBAText(false))
}

// replicators are the addresses from which the replication role may come.
func (p *Postgres) replicators() []string {
	from := slices.Clone(p.opt.ReplFrom)
	if p.opt.Linked != nil {
		for _, a := range p.opt.Linked() {
			from = append(from, netip.PrefixFrom(a, a.BitLen()).String())
		}
	}
	return from
}

// AdmitMembers makes sure that the standby of every linked member may connect. Nearly always that is so already and
// it returns at once, because a failover waits for it.
func (p *Postgres) AdmitMembers() error {
	p.mu.Lock()
	have := p.admitted
	p.mu.Unlock()
	for _, a := range p.replicators() {
		if !slices.Contains(have, a) {
			_, err := p.RefreshHBA()
			return err
		}
	}
	return nil
}

// RefreshHBA writes pg_hba.conf and pg_ident.conf again if the user's files or the addresses of members have changed.
// It reports whether they had.
func (p *Postgres) RefreshHBA() (changed bool, err error) {
	if changed, err = p.remakeGate(); err != nil {
		return changed, fmt.Errorf("refresh hba: %w", err)
	}
	return changed, nil
}

// remakeGate writes pg_hba.conf again without opening or closing the gate. It waits while the gate is being opened or
// closed: an open file written over one that was just closed would let everybody in.
func (p *Postgres) remakeGate() (changed bool, err error) {
	p.gate.Lock()
	defer p.gate.Unlock()
	p.mu.Lock()
	running := p.server != nil
	p.mu.Unlock()
	if !running { // the next start writes all files
		return false, nil
	}
	return p.writeGate()
}

// writeGate writes pg_hba.conf and pg_ident.conf, and makes a running Postgres read them if they have changed. They
// are not made durable, because every start writes them again.
func (p *Postgres) writeGate() (changed bool, err error) {
	p.setting.Lock() // Start does not hold the gate lock: keep it from being overwritten with older content
	defer p.setting.Unlock()
	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	from, user := p.replicators(), sync.OnceValue(p.userSettings) // called every second, so the user's files are read only once
	hba, err := writeChanged(p.confFile("pg_hba.conf"), p.hbaText(closed, from, user), p.replace)
	if err != nil {
		return hba, err
	}
	file := p.userFileBy("pg_ident.conf", user)
	text, _ := os.ReadFile(file)
	ident, err := writeChanged(p.confFile("pg_ident.conf"), []byte(conf.Ident(p.opt.OSUser, string(text), file)), p.replace)
	// A postmaster without a pid file has yet to read these files, and a SIGHUP could end it.
	if changed = hba || ident; changed && exists(p.dataFile("postmaster.pid")) {
		err = errors.Join(err, p.reload())
	}
	if err == nil {
		p.mu.Lock()
		p.admitted = from
		p.mu.Unlock()
	}
	return changed, err
}

// Promote promotes this Postgres to timeline t. It returns once Postgres writes there, after checking that the old
// timeline ends at the elected position (PROTOCOL 5.6.b and c). After an error the caller must kill Postgres.
func (p *Postgres) Promote(ctx context.Context, t cluster.Timeline, elected cluster.Position) (promote.Result, error) {
	pid := p.Pid()
	if pid == 0 {
		return promote.Result{}, fmt.Errorf("promote: %w", ErrNotRunning)
	}
	p.plugging.Lock()
	defer p.plugging.Unlock()
	p.mu.Lock()
	copies, unproved := p.copies, p.unproved
	p.copies = false
	p.mu.Unlock()
	if copies {
		// The promotion waits for its end, and older minor versions cannot end it while it waits for an answer of the parked upstream.
		// The settings for the promotion keep Postgres from starting another one.
		if _, err := upstream.SignalSlotSync(pid, syscall.SIGTERM); err != nil {
			return promote.Result{}, fmt.Errorf("promote: %w", err)
		}
	}
	res, err := promote.Promote(ctx, promote.Params{
		PGDATA: p.opt.DataDir, PostmasterPID: pid, Timeline: t, Elected: elected, Ask: p.asker(), Unopened: unproved || p.isUnopened(),
	})
	if err == nil && unproved { // the locks of replay are gone now (PROTOCOL 1.10.b)
		p.gate.Lock()
		defer p.gate.Unlock()
		err = p.closeGate(ctx)
	}
	return res, err
}
