// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

// WAL carries neither settings, nor pg_hba.conf, nor pgquorum's key-value store. A standby cluster needs them all once
// it is promoted, when its source may be gone. So each node regularly reads them from the source, and keeps them on its
// volume.
//
// The node's files as they are after the clone become the base. Each later change at the source is applied to that. The
// standby cluster's own changes are not part of it: Config applies them on top, and writes the files.

// importedFile is in the state directory.
const importedFile = "follow-config.json"

const (
	configInterval = 10 * time.Second
	configTimeout  = 10 * time.Second
)

// imported is the content of importedFile: the source's configuration when it was last applied.
type imported struct {
	sourceConfig
	Cloned bool                 `json:"cloned,omitempty"` // nothing has been applied to this clone yet, and it must not start
	Base   cluster.ConfigValues `json:"base,omitempty"`   // the files as the source alone would have them
}

// importer keeps this node's configuration files and its copy of the key-value store like the source's (PROTOCOL 23.8).
type importer struct {
	opt     Options
	cluster *Config   // gets the base, and writes the files
	due     time.Time // of the next refresh
	failure error     // of the last refresh
}

// copy is the local Postgres, as a copy of the source.
func (im *importer) copy() pgctl.SourceCopy { return pgctl.SourceCopy{Postgres: im.opt.Postgres} }

// load takes a missing or damaged file for that of a node that has imported nothing.
func (im *importer) load() (last imported) {
	if text, err := os.ReadFile(filepath.Join(im.opt.StateDir, importedFile)); err != nil || json.Unmarshal(text, &last) != nil {
		return imported{Gaps: []string{"settings: this node has not read the source's settings and rules yet"}}
	}
	return last
}

func (im *importer) save(now imported) error {
	text, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return writeIfChanged(filepath.Join(im.opt.StateDir, importedFile), text)
}

func writeIfChanged(path string, text []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return durable.WriteFile(path, text)
}

// beforeClone stores the configuration for the clone's first start, by when the source may be gone. Here and below, i
// is the index of the source's server that is followed.
func (im *importer) beforeClone(ctx context.Context, from source, i int) error {
	im.due = time.Time{}
	// A node that already manages its configuration files keeps them across the clone.
	if _, err := os.Lstat(filepath.Join(im.opt.DataDir, datadir.ConfigRecordFile)); err == nil && im.load().Base != nil { // the files stay
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	c, err := from.config(ctx, i, true)
	if err != nil {
		return fmt.Errorf("read the source's configuration: %w", err)
	}
	im.cluster.setBase(nil)
	return im.save(imported{sourceConfig: c, Cloned: true})
}

// prepare makes the files of a copy the base of the configuration, unless there is one.
func (im *importer) prepare(wasMember bool) (err error) {
	if err := im.afterClone(); err != nil {
		return err
	}
	last := im.load()
	if last.Base == nil {
		if last.Base, err = im.copy().Values(); err != nil {
			return err
		}
		// A demoted cluster has imported nothing yet. Its ALTER SYSTEM settings count as the source's last values, so
		// that a reset at the source removes them here too.
		if wasMember && last.Values == nil {
			last.Values = handedOver(last.Base)
		}
		if err := im.save(last); err != nil {
			return err
		}
	}
	im.cluster.setBase(last.Base)
	return nil
}

// afterClone applies the configuration that beforeClone has stored, unless that is done. Postgres has not run on the
// clone.
func (im *importer) afterClone() error {
	last := im.load()
	if !last.Cloned {
		return nil
	}
	hba := filepath.Join(im.opt.DataDir, string(cluster.FileHBA))
	// closedRules admit only the Unix socket: any guess at the source's rules might be wider than those.
	if _, err := os.Lstat(hba); errors.Is(err, fs.ErrNotExist) {
		if err := durable.WriteFile(hba, []byte(closedRules)); err != nil {
			return err
		}
	}
	if err := im.copy().Import(func(found cluster.ConfigValues) cluster.ConfigEdits {
		all := last.edits(nil, found)
		if last.RulesOutside && all[hbaKey] == nil { // the one in the data directory was not in use
			all[hbaKey] = new(closedRules)
		}
		return all
	}); err != nil {
		return fmt.Errorf("apply the source's configuration: %w", err)
	}
	return im.save(imported{sourceConfig: last.sourceConfig})
}

// refresh applies the source's changes if that is due. fresh makes it due.
func (im *importer) refresh(ctx context.Context, from source, i int, fresh bool) {
	if !fresh && time.Now().Before(im.due) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	c, err := from.config(ctx, i, fresh)
	if err == nil {
		err = im.apply(c)
		im.cluster.sync(ctx)
	}
	im.due, im.failure = time.Now().Add(configInterval), nil
	if err != nil {
		im.failure = fmt.Errorf("the source's settings and rules do not follow: %w", err)
	}
}

// apply changes the base by what has changed at the source since the last time.
func (im *importer) apply(c sourceConfig) error {
	last := im.load()
	if last.Base == nil {
		return errors.New("this node has no copy yet")
	}
	c = c.keeping(last.Values) // a value that the source could not show this time is not removed
	if changed := last.Values.EditsTo(c.Values); len(changed) > 0 {
		last.Base = last.Base.With(c.edits(last.Values, last.Base))
		im.opt.Log.Info("took over a change of the source's configuration", "of", changed.Names())
	}
	if c.store != nil {
		if err := PublishStore(im.opt.DataDir, c.store); err != nil {
			return err
		}
	}
	if err := im.save(imported{sourceConfig: c, Base: last.Base}); err != nil {
		return err
	}
	im.cluster.setBase(last.Base)
	return nil
}

// unusable returns why clients could not use this node after a promotion.
func (im *importer) unusable() error {
	if missing := im.opt.Postgres.MissingLibraries(im.opt.DataDir); missing != "" {
		return errors.New("the source preloads libraries that this image lacks: " + missing)
	}
	if slices.Equal(cluster.ConfigRules(im.copy().Config()[hbaKey]), cluster.ConfigRules(closedRules)) {
		return errors.New("the source's pg_hba.conf is not in its data directory and cannot be read, so this node admits nobody over the network: " + grantAdvice)
	}
	return nil
}

// differences lists what of the source's configuration this node lacks.
func (im *importer) differences() []string {
	last := im.load()
	return append(last.differences(last.Base, im.copy().Config()), last.Gaps...)
}

// PublishStore keeps a copy of the key-value store where standby clusters read it. nil removes it.
func PublishStore(dataDir string, text []byte) error {
	path := filepath.Join(dataDir, pgremote.StoreFile)
	if text == nil {
		return durable.Remove(path)
	}
	return writeIfChanged(path, base64.StdEncoding.AppendEncode(nil, text))
}

// CopyStore writes the source's key-value store to a file. The node that founds the promoted cluster loads its keys
// from there, as after a restore.
func (f *Follower) CopyStore(to string) error {
	text, err := os.ReadFile(filepath.Join(f.opt.DataDir, pgremote.StoreFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	text, _ = base64.StdEncoding.AppendDecode(nil, text) // the restore reports a damaged one, which must not stop a promotion
	return durable.WriteFile(to, text)
}
