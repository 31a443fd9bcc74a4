// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
)

// Secrets come from files that only root should read, because SQL can read whatever the postgres user can. But the
// process gives up root at its start, and has to read them again when an operator changes them. So it keeps them open.
// That shows a file that was overwritten in place. One that was replaced by another file may be out of reach, and is
// then reported.

// The variables whose values need a rotation.
const (
	SecretVariable     = "PGQUORUM_SECRET"
	GatewayKeyVariable = "PGQUORUM_GATEWAY_KEY"
)

const alsoVariable = "PGQUORUM_SECRET_ALSO"

// reloadable returns the variables whose files are read again, with their values.
func reloadable(c *config.Config) map[string]config.Secret {
	return map[string]config.Secret{
		SecretVariable: c.Secret, alsoVariable: c.SecretAlso, GatewayKeyVariable: c.GatewayKey, "PGQUORUM_API_TOKEN": c.APIToken,
		"PGQUORUM_NOTIFY": c.Notify, "PGQUORUM_NOTIFY_ALIVE": c.NotifyAlive, "PGQUORUM_BACKUP_KEY": c.BackupKey,
		"AWS_ACCESS_KEY_ID": config.Secret(c.S3KeyID), "AWS_SECRET_ACCESS_KEY": c.S3Secret, "AWS_SESSION_TOKEN": c.S3Token,
	}
}

// Files reads the files of _FILE variables, and remembers their contents. It keeps those of reloadable secrets open, so that
// they need not be readable by the postgres user. No child inherits them, and /proc does not show them, because this
// process is not dumpable.
type Files struct {
	secret map[string]string // the variable of each path
	open   map[string]*os.File
	read   map[string]content
}

type content struct {
	text []byte
	err  error
}

// NewFiles opens nothing yet.
func NewFiles(env []string) *Files {
	f := &Files{secret: map[string]string{}, open: map[string]*os.File{}, read: map[string]content{}}
	for name := range reloadable(&config.Config{}) {
		f.secret[config.Setting(env, name+"_FILE", bounded.ReadSettingFile)] = name
	}
	return f
}

// Read returns what a file held at the first call, or at the last refresh.
func (f *Files) Read(path string) ([]byte, error) {
	c, known := f.read[path]
	if !known {
		c.text, c.err = bounded.ReadSettingFile(path)
		f.read[path] = c
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && f.secret[path] != "" {
			if file, err := os.Open(path); err == nil {
				f.open[path] = file
			}
		}
	}
	return c.text, c.err
}

// refresh reads the open files again. It names those that others have replaced, which it cannot reach.
func (f *Files) refresh() (changed bool, notes []string) {
	for _, path := range slices.Sorted(maps.Keys(f.open)) {
		// If our user may open the path, a replaced file is no obstacle.
		if file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
			_ = f.open[path].Close()
			f.open[path] = file
		}
		if isReplaced(f.open[path]) {
			notes = append(notes, replacedNote(f.secret[path], path))
			continue
		}
		text, err := bounded.ReadAll(io.NewSectionReader(f.open[path], 0, bounded.MaxSettingFile+1), bounded.MaxSettingFile)
		changed = changed || !bytes.Equal(text, f.read[path].text)
		f.read[path] = content{text, err}
	}
	return changed, notes
}

// replacedNote says how to bring a replaced file into use. Both ends of a link must accept its key, so a restart alone would
// lock the container out.
func replacedNote(variable, path string) string {
	note := path + " was replaced or deleted, and only a restart of the container reads the new file"
	switch variable {
	case SecretVariable:
		return note + ". First run `pgquorum accept-secret < NEW-FILE` on one node, or a restarted node cannot join. Then restart the nodes one at a time"
	case GatewayKeyVariable:
		return note + ". First run `pgquorum accept-secret --gateway-key < NEW-FILE` on one node, or the gateways lose their links. Then restart the gateways, and the nodes one at a time"
	}
	return note
}

// isReplaced also notices a rename on the host. A mount of a single file goes on showing the old one, which then has no link.
func isReplaced(file *os.File) bool {
	held, err := file.Stat()
	if err != nil || held.Sys().(*syscall.Stat_t).Nlink == 0 {
		return true
	}
	named, err := os.Stat(file.Name())
	return errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(held, named))
}

// Source reads a configuration again.
type Source = func() (cfg config.Config, notes []string, err error)

// Source returns one that begins with cfg. When a file has changed it calls parse, which uses Read.
func (f *Files) Source(cfg config.Config, parse func() (config.Config, error)) Source {
	var err error
	return func() (config.Config, []string, error) {
		changed, notes := f.refresh()
		if changed {
			cfg, err = parse()
		}
		return cfg, notes, err
	}
}
