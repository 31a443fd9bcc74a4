// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
	"github.com/pgquorum/pgquorum/pgctl/major"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// newDir is where data of another major version are made; see package major.
func (p *Postgres) newDir() string { return p.opt.DataDir + ".upgrade" }

// upgrader prepares the upgrade of a data directory to the major version of this image.
func (p *Postgres) upgrader(old, to, user string) (*major.Upgrade, error) {
	from, err := p.programsFor(p.dataMajor())
	if err != nil {
		return nil, err
	}
	own, err := p.programsFor(p.image)
	if err != nil {
		return nil, err
	}
	u := &major.Upgrade{OldBin: from.Bin, NewBin: own.Bin, Major: p.image, Old: old, New: to, Work: p.stateFile("upgrade"), Sockets: p.opt.RunDir, User: user}
	for name, value := range p.settingsIn(old) { // without these, libraries of extensions do not load
		if strings.Contains(name, ".") || name == "shared_preload_libraries" || name == "dynamic_library_path" {
			u.Settings = append(u.Settings, guc.Setting{Name: name, Value: value})
		}
	}
	env := append(from.In(p.named()), plainSessions)
	u.Run = func(ctx context.Context, path string, args []string) (string, error) {
		return p.tool(ctx, toolSpec{name: path, args: args, env: env, dir: u.Work, input: "\n"})
	}
	return u, nil
}

// plainSessions undoes what the owner of a database may have set for every session there.
const plainSessions = "PGOPTIONS=" + conf.PlainOptions

// superuser is the one that initdb made. pg_upgrade wants the same in both data directories.
func (p *Postgres) superuser(ctx context.Context) (string, error) {
	out, err := p.ask(ctx, forActing, "SELECT rolname FROM pg_authid WHERE oid = 10")
	if err != nil {
		return "", fmt.Errorf("ask for the first superuser: %w", err)
	}
	return out[0][0][0], nil
}

// MakeNew makes an empty data directory of this image's version beside the one in use, whose server may run. It also says what cannot be
// upgraded.
func (p *Postgres) MakeNew(ctx context.Context) error {
	err := p.makeNew(ctx)
	if err != nil {
		return fmt.Errorf("prepare an upgrade: %w", err)
	}
	return nil
}

func (p *Postgres) makeNew(ctx context.Context) error {
	if spaces, err := os.ReadDir(p.dataFile("pg_tblspc")); err != nil || len(spaces) > 0 {
		return errors.Join(err, errors.New("there are tablespaces, with which this does not work: move their tables into the default one, or dump the data and restore them"))
	}
	if err := p.dir.MayUpgrade(); err != nil {
		return err
	}
	out, err := p.ask(ctx, forActing, "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'")
	if err != nil {
		return err
	}
	if len(out[0]) > 0 {
		return fmt.Errorf("the logical replication slot %s would be lost: drop it, and have its consumer begin anew afterwards", out[0][0][0])
	}
	if p.dataMajor() < 17 { // from there on, pg_upgrade takes them along
		out, err := p.ask(ctx, forActing, "SELECT quote_ident(subname) FROM pg_subscription")
		if err != nil {
			return err
		}
		if len(out[0]) > 0 {
			return fmt.Errorf("the subscription %s would forget its tables: drop it, and create it again afterwards, with its tables empty", out[0][0][0])
		}
	}
	user, err := p.superuser(ctx)
	if err != nil {
		return err
	}
	if err := p.dir.DropOther(); err != nil {
		return err
	}
	u, err := p.upgrader(p.opt.DataDir, p.newDir(), user)
	if err == nil {
		err = u.Make(ctx)
	}
	p.mu.Lock()
	p.upgrade = u
	p.mu.Unlock()
	return err
}

// Upgrade upgrades the data, which were shut down, into the directory that MakeNew has made. The data in use are garbage afterwards,
// also if it fails: another server has run on them.
func (p *Postgres) Upgrade(ctx context.Context, t cluster.Timeline) (cluster.Upgraded, error) {
	p.work.Lock()
	defer p.work.Unlock()
	p.mu.Lock()
	u := p.upgrade
	p.upgrade = nil
	p.mu.Unlock()
	err := p.leftover(ctx) // the hand-over does not wait for the end of the last process
	if err == nil && (u == nil || p.Running()) {
		err = errors.New("nothing is prepared, or postgres runs")
	}
	var c wal.Control
	if err == nil {
		c, err = wal.ReadControl(p.opt.DataDir)
	}
	if err == nil && c.State != wal.StateShutDown { // before the data are given up
		err = errors.New("postgres did not shut down in time: try again when less is written")
	}
	if prepared, _ := os.ReadDir(p.dataFile("pg_twophase")); err == nil && len(prepared) > 0 { // pg_upgrade would refuse, but too late
		err = errors.New("a transaction is prepared: stop the applications that use PREPARE TRANSACTION, empty pg_prepared_xacts, and try again")
	}
	if err != nil {
		return cluster.Upgraded{}, fmt.Errorf("upgrade the data: %w", err)
	}
	if err := p.dir.SetPlan(datadir.Plan{Kind: datadir.PlanRewind, Step: datadir.StepRewind, Garbage: true, Intact: true}); err != nil {
		return cluster.Upgraded{}, err
	}
	err = u.Link(ctx, t)
	if gone := os.RemoveAll(u.Work); err != nil {
		return cluster.Upgraded{}, errors.Join(fmt.Errorf("upgrade the data: %w", err), gone, os.RemoveAll(p.newDir()))
	}
	p.mu.Lock()
	p.shutdown = c.Checkpoint.String()
	p.mu.Unlock()
	return p.besideNow()
}

// besideNow remembers the new directory once it is complete.
func (p *Postgres) besideNow() (cluster.Upgraded, error) {
	d, err := major.Describe(p.newDir())
	if err == nil {
		err = p.dir.SetOther(datadir.Other{Path: p.newDir(), Upgraded: d})
	}
	return d, err
}

// PackUpgraded writes the upgraded data for another node.
func (p *Postgres) PackUpgraded(w io.Writer) error {
	p.mu.Lock()
	checkpoint := p.shutdown
	p.mu.Unlock()
	if checkpoint == "" {
		return errors.New("no data were upgraded here")
	}
	return major.Pack(w, p.opt.DataDir, p.newDir(), checkpoint)
}

// AwaitReplay waits until a standby has replayed all WAL that it has. One that does not run has nothing to wait for.
func (p *Postgres) AwaitReplay(ctx context.Context) error {
	err := poll(ctx, 5*time.Millisecond, func() (bool, error) {
		if !p.Running() {
			return true, nil
		}
		st, err := p.Observe(ctx)
		return err == nil && st.Replay >= st.Receive, err
	})
	if err != nil {
		return fmt.Errorf("wait for replay: %w", err)
	}
	return nil
}

// TakeOver makes the upgraded data of another node here, from what that sends. The data in use stay as they are.
func (p *Postgres) TakeOver(_ context.Context, r io.Reader) (cluster.Upgraded, error) {
	p.work.Lock()
	defer p.work.Unlock()
	err := p.dir.DropOther()
	if err == nil {
		err = major.Unpack(r, p.opt.DataDir, p.newDir())
	}
	if err != nil {
		return cluster.Upgraded{}, errors.Join(err, os.RemoveAll(p.newDir()))
	}
	return p.besideNow()
}

// Other describes the complete data directory beside the one in use.
func (p *Postgres) Other() (cluster.Upgraded, error) {
	o, err := p.dir.Other()
	return o.Upgraded, err
}

// DropOther deletes it, and what an upgrade has left that did not begin.
func (p *Postgres) DropOther() error {
	return errors.Join(p.dir.DropOther(), os.RemoveAll(p.newDir()), os.RemoveAll(p.stateFile("upgrade")))
}

// Install puts it in place. keep: the data that were in use stay, beside it.
func (p *Postgres) Install(_ context.Context, keep bool) error {
	p.work.Lock()
	defer p.work.Unlock()
	if err := p.install(keep); err != nil {
		return fmt.Errorf("put other data in place: %w", err)
	}
	return nil
}

func (p *Postgres) install(keep bool) error {
	o, err := p.dir.Other()
	if err != nil || o.Path == "" || p.Running() {
		return errors.Join(err, errors.New("there are none, or postgres runs"))
	}
	if o.Path == p.newDir() {
		if err := p.dir.CarryExtensions(o.Path); err != nil {
			return err
		}
	}
	was, err := p.replaced(keep)
	if err != nil {
		return err
	}
	return p.dir.Replace(o.Path, was)
}

// replaced describes the data in use if they have to stay.
func (p *Postgres) replaced(keep bool) (*cluster.Upgraded, error) {
	if !keep {
		return nil, nil //nolint:nilnil // nothing is kept
	}
	d, err := major.Describe(p.opt.DataDir)
	return &d, err
}

// Analyze makes the statistics that pg_upgrade has not taken along: all of them before Postgres 18, and few since.
func (p *Postgres) Analyze(ctx context.Context) error {
	s := p.Local()
	args := []string{"--host=" + s.Dir, "--port=" + strconv.Itoa(s.Port), "--username=" + conf.LocalRole, "--no-password", "--all", "--analyze-in-stages"}
	if p.dataMajor() >= 18 {
		args = append(args, "--missing-stats-only")
	}
	env := append(slices.Clone(p.env), plainSessions)
	if p.opt.OSUser == "" { // else Postgres knows us by our name
		env = append(env, "PGPASSWORD="+s.Password)
	}
	for {
		before := p.evictions.Load()
		_, err := p.tool(ctx, toolSpec{name: "vacuumdb", args: args, env: env})
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || p.evictions.Load() == before { // otherwise it had to give way, and nobody would start it again
			return fmt.Errorf("make statistics: %w", err)
		}
	}
}

// Rehearse upgrades a copy of the running server's data, and says how long that took. Large tables are empty in the copy: pg_upgrade does
// not look into them.
func (p *Postgres) Rehearse(ctx context.Context) (note string, err error) {
	copied, upgraded := p.rehearsal()
	defer func() { err = errors.Join(err, p.dropRehearsal()) }()
	user, err := p.superuser(ctx)
	if err != nil {
		return "", err
	}
	if err := p.copyCatalogs(ctx, copied); err != nil {
		return "", fmt.Errorf("copy the catalogs: %w", err)
	}
	u, err := p.upgrader(copied, upgraded, user)
	if err != nil {
		return "", err
	}
	if err := u.Make(ctx); err != nil {
		return "", err
	}
	if err := u.Recover(ctx); err != nil {
		return "", fmt.Errorf("start the copy: %w", err)
	}
	began := time.Now()
	if err := u.Link(ctx, 1); err != nil {
		return "", err
	}
	took := time.Since(began)
	if took > cluster.UpgradeLimit/2 {
		return "", fmt.Errorf("pg_upgrade took %s on a copy, and the real one would be cut off after %s: try at a quieter time, or see docs/dump.md", took.Round(time.Second), cluster.UpgradeLimit)
	}
	if err := major.Settle(copied, upgraded); err != nil {
		return "", err
	}
	args := append(slices.Clone(p.args.Keep), "-c", "config_file="+cmp.Or(p.args.ConfigFile, p.dataFile("postgresql.conf")), "-c", "logging_collector=off")
	if err := u.Touch(ctx, args); err != nil {
		return "", fmt.Errorf("postgres %d does not start with your settings: %w", p.image, err)
	}
	return fmt.Sprintf("pg_upgrade took %.1f s on a copy", took.Seconds()), nil
}

func (p *Postgres) rehearsal() (copied, upgraded string) {
	return p.opt.DataDir + ".rehearsal", p.opt.DataDir + ".rehearsed"
}

func (p *Postgres) dropRehearsal() error {
	copied, upgraded := p.rehearsal()
	return errors.Join(os.RemoveAll(copied), os.RemoveAll(upgraded), os.RemoveAll(p.stateFile("upgrade")))
}

// copyCatalogs copies the running server's data without what is in large tables.
func (p *Postgres) copyCatalogs(ctx context.Context, dir string) error {
	whole := map[string]bool{}
	out, err := p.ask(ctx, forActing, "SELECT datname, oid FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
	if err != nil {
		return err
	}
	for _, db := range out[0] {
		s, err := p.connectTo(ctx, db[0], "rehearsal")
		if err != nil {
			return err
		}
		// 2613 and 2683 are large objects and their index. Catalogs may have any number after a VACUUM FULL. Some extensions look into their tables while they are created again.
		files, err := s.query(ctx, `SELECT pg_relation_filenode(c.oid) FROM pg_class c WHERE pg_relation_filenode(c.oid) IS NOT NULL AND c.oid NOT IN (2613, 2683) AND (c.oid < 16384
			OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'))`)
		s.close()
		if err != nil {
			return err
		}
		for _, f := range files[0] {
			whole[filepath.Join("base", db[1], f[0])] = true
		}
	}
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	_, _, _, err = basebackup.Run(ctx, p.Local(), true, &sieve{dir: dir, whole: whole})
	return err
}

// sieve unpacks a base backup, and leaves large tables empty.
type sieve struct {
	dir   string
	whole map[string]bool // files of relations that are copied with their content
}

func (s *sieve) Progress(int64) {}

func (s *sieve) Manifest() (io.WriteCloser, error) { return nothing{}, nil }

type nothing struct{}

func (nothing) Write(b []byte) (int, error) { return len(b), nil }
func (nothing) Close() error                { return nil }

func (s *sieve) Archive(a basebackup.Archive) (io.WriteCloser, error) {
	if a.Path != "" {
		return nil, errors.New("there are tablespaces")
	}
	r, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := s.unpack(tar.NewReader(r))
		if err == nil {
			_, err = io.Copy(io.Discard, r) // what follows the last entry
		}
		_ = r.CloseWithError(err)
		ended <- err
	}()
	return unpacking{w, ended}, nil
}

// unpacking ends when everything is in its place.
type unpacking struct {
	*io.PipeWriter
	ended chan error
}

func (u unpacking) Close() error { return errors.Join(u.PipeWriter.Close(), <-u.ended) }

func (s *sieve) unpack(t *tar.Reader) error {
	for {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		path := filepath.Join(s.dir, h.Name)
		switch {
		case !filepath.IsLocal(h.Name):
			return fmt.Errorf("%s leads out of the directory", h.Name)
		case h.Typeflag == tar.TypeDir:
			err = os.MkdirAll(path, 0o700)
		case h.Typeflag == tar.TypeReg && h.Name != "standby.signal":
			err = s.write(t, h, path)
		}
		if err != nil {
			return err
		}
	}
}

const largeTable = 1 << 20

func (s *sieve) write(t io.Reader, h *tar.Header, path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if h.Size <= largeTable || !strings.HasPrefix(h.Name, "base/") || s.whole[relation(h.Name)] {
		_, err = io.Copy(f, t)
	} else {
		err = f.Truncate(h.Size) // a hole takes no room. In a shorter file, replay would write all blocks before the one that it needs
	}
	return errors.Join(err, f.Close())
}

// relation is the path of the first file of a relation: base/5/16385 for base/5/16385.2 and base/5/16385_vm.
func relation(path string) string {
	dir, name := filepath.Split(path)
	end := strings.IndexFunc(name, func(r rune) bool { return r < '0' || r > '9' })
	if _, err := strconv.Atoi(name); err != nil && end > 0 {
		name = name[:end]
	}
	return filepath.Join(dir, name)
}
