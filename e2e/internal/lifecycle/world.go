// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/scenario"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	diskMB         = 2000
	backupVariable = "PGQUORUM_BACKUP"
	keyVariable    = "PGQUORUM_BACKUP_KEY"
	storeAddress   = "file:///backup"
)

// guests are the roles that access rules name.
var guests = []string{"guest1", "guest2", "guest3"}

// world is a cluster whose volumes are small file systems, and whose backups go to a directory.
type world struct {
	*harness.ScenarioCluster
	options harness.Options
	image   string            // under test
	images  map[string]string // of each node
	data    []string
	key     string
	random  *rand.Rand

	oldSecrets, newSecrets harness.Secrets

	command   *runningCommand
	undo      []func(context.Context) error
	noticedBy map[string]time.Time // until then, a claim may miss the last mishap
	lostAt    time.Time            // when objects of the store were last deleted
	tried     Trials

	second          map[string]docker.Container // the nodes of the second site
	active, standby []string                    // the data nodes of each site
}

// Trials counts how often each claim was made and held.
type Trials map[string]int

// Play starts a cluster of an image, and plays a scenario on it. It adds to tried. After a failure, the nodes' logs and
// statuses are in the file logs.
func Play(t *testing.T, s *scenario.Scenario, image string, tried Trials, logs string) (err error) {
	t.Helper()
	w := start(t, s, image)
	w.tried = tried
	ctx, cancel := context.WithCancel(w.Ctx)
	defer cancel()
	defer func() {
		if err != nil || t.Failed() {
			err = errors.Join(err, w.saveLogs(ctx, logs))
		}
	}()
	if err = scenario.Play(ctx, s, w, w.say); err == nil {
		w.StopAndVerify()
	}
	return err
}

func (w *world) saveLogs(ctx context.Context, file string) error {
	var text strings.Builder
	text.WriteString(w.Logs(ctx))
	for node, c := range w.second {
		log, _ := c.Logs(ctx)
		text.WriteString("==== " + node + "\n" + log)
	}
	for _, node := range slices.AppendSeq(w.Nodes(), maps.Keys(w.second)) {
		res, _ := w.pgquorum(ctx, node, "status")
		text.WriteString("==== status on " + node + "\n" + res.Stdout)
	}
	return os.WriteFile(file, []byte(text.String()), 0o644)
}

func (w *world) say(text string) {
	fmt.Fprintln(w.T.Output(), time.Now().UTC().Format(time.TimeOnly), text)
}

func start(t *testing.T, s *scenario.Scenario, image string) *world {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	store := t.TempDir()
	if err = errors.Join(err, os.Chmod(store, 0o777)); err != nil {
		t.Fatal(err)
	}
	w := &world{
		image: image, images: map[string]string{}, data: harness.HostNames[:s.Nodes], key: key.String(),
		random: rand.New(rand.NewPCG(uint64(len(s.Steps)), 1)), noticedBy: map[string]time.Time{},
		options: harness.Options{Image: image, BackupDir: store, Minutes: 60, NoLogDump: true, SecondSite: true, Volumes: map[string]string{}, Mounts: map[string]string{}, NodeEnv: map[string]map[string]string{}},
	}
	if s.FromRelease {
		w.options.Image = harness.ReleasedImage(t, release.Last())
	} else if s.FromOlderMajor {
		w.options.Image = harness.ImageOf(t, olderMajor)
	}
	for _, node := range harness.HostNames {
		env := map[string]string{}
		if !slices.Contains(w.data, node) {
			env["PGQUORUM_ROLE"] = "witness"
		}
		for _, set := range s.Settings {
			if set.Node == "" || set.Node == node {
				env[set.Name] = set.Value
			}
		}
		w.options.Volumes[node], w.options.NodeEnv[node], w.images[node] = mountVolume(t), env, w.options.Image
	}
	w.ScenarioCluster = harness.NewScenarioCluster(harness.StartCluster(t, w.options))
	for _, role := range guests {
		w.MustSQL(w.PrimaryNode(), "create role "+role+" login password 'x'")
	}
	if s.FromOlderMajor {
		w.leaveOlderImage()
	}
	return w
}

// mountVolume returns an empty directory on a file system of its own.
func mountVolume(t *testing.T) string {
	t.Helper()
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	disk, err := loop.Mount(t.Context(), t.TempDir(), diskMB)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := disk.Unmount(context.Background()); err != nil {
			t.Error(err)
		}
	})
	dir := filepath.Join(disk.Dir, "volume")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (w *world) Data() []string { return slices.Clone(w.data) }

func (w *world) Wipe(ctx context.Context, node string) error {
	return errors.Join(w.Kill(ctx, "container", node), emptyDirectory(w.options.Volumes[node]))
}

func emptyDirectory(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	return err
}

func (w *world) Recreate(ctx context.Context, node, with string) error {
	switch with {
	case "image":
		w.images[node] = w.image
	case "backups":
		w.options.NodeEnv[node][backupVariable] = storeAddress
	case "async", "quorum":
		w.options.NodeEnv[node]["PGQUORUM_DURABILITY"] = with
	case "key":
		w.options.NodeEnv[node][keyVariable] = w.key
	}
	w.options.Image = w.images[node]
	return w.UpWithOptions(ctx, w.options, node)
}

// having returns the data nodes that have a variable.
func (w *world) having(variable string) []string {
	return slices.DeleteFunc(w.Data(), func(node string) bool { return w.options.NodeEnv[node][variable] == "" })
}

// NoLoss checks every node that runs Postgres.
func (w *world) NoLoss(ctx context.Context) error { return w.haveAllRows(ctx, w.data) }

func (w *world) haveAllRows(ctx context.Context, nodes []string) error {
	history := w.Ledger.Snapshot()
	return harness.InParallel(nodes, func(node string) error {
		return w.Poll(ctx, node+" to have every acknowledged row", func(ctx context.Context) error {
			c, err := w.login(ctx, node, "")
			if err != nil {
				return err
			}
			defer c.Close(ctx)
			rows, err := w.Ledger.StoredAt(ctx, c)
			return cmp.Or(err, ledger.Check(history, rows).Missing())
		})
	})
}

// primaryStatus returns the status as the primary sees it.
func (w *world) primaryStatus(ctx context.Context) (d status.Doc, err error) {
	primary, err := w.Primary(ctx)
	if err == nil {
		d, err = w.Doc(ctx, primary)
	}
	return d, cmp.Or(err, harness.ErrorIf(d.Primary != primary, "the primary changes"))
}

func (w *world) pgquorum(ctx context.Context, node, line string) (docker.Result, error) {
	c, err := w.container(ctx, node)
	if err != nil {
		return docker.Result{}, err
	}
	return c.Exec(ctx, strings.Fields("pgquorum "+line)...)
}

// login connects to a node as a role, or for "" as the superuser.
func (w *world) login(ctx context.Context, node, role string) (*pgx.Conn, error) {
	dsn, err := w.dsn(node)
	config, errParse := pgx.ParseConfig(dsn)
	if err = cmp.Or(err, errParse); err != nil {
		return nil, err
	}
	config.ConnectTimeout, config.Fallbacks = 20*time.Second, nil
	if role != "" {
		config.User, config.Password = role, "x"
	}
	return pgx.ConnectConfig(ctx, config)
}

func (w *world) query(ctx context.Context, node, statement string) (value string, err error) {
	c, err := w.login(ctx, node, "")
	if err != nil {
		return "", err
	}
	defer c.Close(ctx)
	err = c.QueryRow(ctx, statement).Scan(&value)
	return value, err
}

// What pg_hba.conf does with a login.
const (
	admitted = "admitted"
	rejected = "rejected"
)

const tooManyConnections = "53300"

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

func (w *world) access(ctx context.Context, node, role string) (string, error) {
	switch c, err := w.login(ctx, node, role); {
	case err == nil:
		return admitted, c.Close(ctx)
	case sqlState(err) == tooManyConnections && strings.Contains(err.Error(), "reserved"): // that is checked after the rules
		return admitted, nil
	case sqlState(err) == "28000":
		return rejected, nil
	default:
		return "", err
	}
}
