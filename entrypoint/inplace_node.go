// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/secrets"
	"github.com/pgquorum/pgquorum/entrypoint/signals"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/node/guardian"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/server/pgconfig"
	"github.com/pgquorum/pgquorum/volume"
)

// The guardian's child is a member like any other, except that the image and the guardian have prepared its volume, and
// that it reports its end.

// wayBackInPlace says how the project of a node in place gets rid of it.
func wayBackInPlace(env []string) string {
	if config.Pasted(env) {
		return "deploy the compose file without the lines of pgquorum"
	}
	return "remove the override file, and run docker compose up -d"
}

// runNodeInPlace is the guardian's child.
func runNodeInPlace(ctx context.Context, in invocation) int {
	syscall.CloseOnExec(guardian.ReportFD)
	report := guardian.Report{Outcome: guardian.Stopped}
	m := &member{in: in, user: unprivilegedUser(), report: func(r guardian.Report) { report = r }}
	if err := m.runInPlace(ctx); err != nil {
		report = guardian.Report{Outcome: guardian.Failed, Why: strings.TrimPrefix(err.Error(), "error: ")}
		if errors.Is(err, errIdentity) || errors.Is(err, errOvertaken) {
			report.Outcome = guardian.Outdated
		}
	}
	report.Send(os.NewFile(guardian.ReportFD, "report"))
	return exitOK
}

func (m *member) runInPlace(ctx context.Context) error {
	caught, _ := signals.Signals()
	files := secrets.NewFiles(m.in.env)
	cfg, warnings, err := config.Parse(m.in.env, m.in.args, "", files.Read)
	if err == nil {
		err = archive.CheckConfig(&cfg)
	}
	if err != nil {
		return err
	}
	m.cfg = cfg
	defer m.openLog(warnings)()
	m.followSecrets(m.in.args, "", files)
	v := findVolume(m.in.env)
	if m.children, err = proc.New(proc.Options{Logger: m.log, Stdout: m.in.stdout, Stderr: m.in.stderr}); err != nil {
		return err
	}
	defer m.children.Close()
	stopped, err := untilStop(ctx, caught, func(ctx context.Context) error { return m.prepareInPlace(ctx, v) })
	if stopped != 0 || err != nil {
		return err
	}
	stop, reload := make(chan struct{}, 8), make(chan struct{}, 1)
	go clusterSignals(ctx, caught, stop, reload, m.in.stderr)
	d := departing{m}
	if m.departure == nil {
		if _, left := m.runNode(ctx, stop, reload); !left {
			return nil
		}
	}
	if err := d.load(); err != nil || d.finish(ctx, stop) {
		return err
	}
	return errors.New("pgquorum leave has run here: " + wayBackInPlace(m.in.env))
}

var (
	errIdentity  = errors.New("the node's state is damaged")
	errOvertaken = errors.New("the plain server has run since a restore or an upgrade was interrupted")
)

func (m *member) prepareInPlace(ctx context.Context, v placedVolume) (err error) {
	if why := v.found.NoNode; why != "" {
		return errors.New(why)
	}
	m.dataDir, m.stateDir = v.layout.DataDir, v.layout.StateDir
	if m.binDir, err = binDir(m.in.env); err != nil {
		return err
	}
	checkMajor := func() error {
		if major, err := strconv.Atoi(v.asked.Major); err == nil { // a second question would delay the start
			return m.takeMajor(major)
		}
		return m.checkMajor(ctx) // it tells why the first has failed
	}
	for _, step := range []func() error{m.readRestoreOrder, checkMajor, m.chooseSocketDir} {
		if err := step(); err != nil {
			return err
		}
	}
	if err := durable.Mkdir(m.stateDir, 0o700); err != nil {
		return err
	}
	d := departing{m}
	if err := d.load(); err != nil || d.holdsVolume() {
		return err
	}
	if m.departure != nil {
		if _, err := m.departure.Return(m.stateDir); err != nil {
			return err
		}
		m.departure = nil
	}
	if adopted.RanPlainSince(m.dataDir, filepath.Join(m.stateDir, datadir.ExchangeFile)) {
		return errOvertaken
	}
	if m.id, err = loadIdentity(m.stateDir, m.cfg.Role); err != nil {
		return errors.Join(errIdentity, err)
	}
	return nil
}

// inPlaceOptions returns nil for any other member.
func inPlaceOptions(cfg config.Config) *pgconfig.InPlace {
	if !cfg.InPlace {
		return nil
	}
	return &pgconfig.InPlace{Backups: cfg.Backup != "", SharesSocket: sharesSocket()}
}

// sharesSocket reports whether other containers may have the directory of the server's socket.
func sharesSocket() bool {
	dir, err := filepath.EvalSymlinks(socketDir)
	return err == nil && volume.IsMountPoint(dir)
}
