// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// Two servers that write to one data directory corrupt it. Postgres prevents that by the PID in postmaster.pid, which
// means nothing to a server in another container, as when the old single server is started again on a node's volume.
// This file detects such a foreign postmaster: while ours runs by the PID in that file, and before a start by the
// command line in postmaster.opts.

// foreignWriteMarker is a file in PGDATA that records that two servers wrote to it at once. Only a node with the sole
// copy starts on such data, and it removes the file so that its clones do not inherit it.
const foreignWriteMarker = "pgquorum.usurped"

const postmasterOpts = "postmaster.opts"

// memberCommandLine matches the command line of every server that a member starts: see pgconfig.Manager.FileArgs.
var memberCommandLine = regexp.MustCompile(`"config_file=[^"]*/pg/postgresql\.conf" "-c" "hba_file=[^"]*/pg/pg_hba\.conf"`)

// KillIfForeignPostmaster kills Postgres if another postmaster was started on the same data directory, and reports
// whether one was. The official images do not notice a server in another container. Postgres itself checks only once a
// minute, and both write meanwhile.
func (p *Postgres) KillIfForeignPostmaster() bool {
	s, started, stopRequested := p.supervisor.state()
	if !started || stopRequested {
		return false
	}
	text, _ := os.ReadFile(p.dataFile("postmaster.pid"))
	if owner, _, whole := strings.Cut(string(text), "\n"); !whole || owner == strconv.Itoa(s.child.Pid()) {
		return false
	}
	if err := p.writer.save(p.dataFile(foreignWriteMarker), nil); err != nil {
		p.opt.Log.Error("this volume must not be used any more: another server has written to it", "err", err)
	}
	_ = p.opt.Children.KillAll() // on any orderly exit, our postmaster would remove the other's PID file
	return true
}

// checkNoForeignPostmaster returns an error if a postmaster that we did not start has not shut down. It may still run
// in another container.
func (p *Postgres) checkNoForeignPostmaster() error {
	path := p.dataFile("postmaster.pid")
	pid, err := os.ReadFile(path)
	if err != nil || bytes.HasPrefix(pid, []byte("-")) { // a single-user server, as we start them, writes a negative PID
		return nil //nolint:nilerr // without that file no server runs
	}
	outside, err := p.startedExternally()
	if outside || fsinfo.HasEntry(p.dataFile(foreignWriteMarker)) {
		return fmt.Errorf("another server runs on this volume: stop its container. If it was killed, delete %s", path)
	}
	return err
}

// startedExternally reports whether the last server on the data was not ours, going by postmaster.opts. Clones and new
// data directories have no such file. A truncated one proves nothing: the machine lost power.
func (p *Postgres) startedExternally() (bool, error) {
	if p.opt.InPlace != nil { // the data is the user's to run at any time
		return false, nil
	}
	line, err := os.ReadFile(p.dataFile(postmasterOpts))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("read data directory: %w", err)
	}
	return bytes.HasSuffix(line, []byte("\n")) && !memberCommandLine.Match(line), nil
}
