// SPDX-License-Identifier: Apache-2.0

package scaffold

// init --restore checks that a target can be restored, and leaves the nodes an order to do so.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/restoreorder"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

const (
	restoreVariable = "PGQUORUM_RESTORE"
	backupVariable  = "PGQUORUM_BACKUP"
	// withdrawn is the value of --restore that deletes a pending order.
	withdrawn = "off"
)

// restoreRequest is what one run of init does about a restore.
type restoreRequest struct {
	*swapper
	shell  composefile.Variables
	given  bool // with a target
	off    bool
	moment backup.RecoveryTarget
}

// restoreChanges are a restoreRequest's part of the changes.
type restoreChanges struct {
	files    []file
	needless []string
	note     string
}

// addTo puts the order before the last file. That is the override, which must not name an order that is not there yet.
func (c restoreChanges) addTo(all *changes) {
	all.files = slices.Insert(all.files, len(all.files)-1, c.files...)
	all.needless = append(all.needless, c.needless...)
}

func newRestoreRequest(s *swapper, args command.Args, shell composefile.Variables) (restoreRequest, error) {
	r := restoreRequest{swapper: s, shell: shell}
	if !args.Given(command.RestoreTarget) {
		if shell[restoreVariable] != "" {
			return r, fmt.Errorf("init does not read %s: use --restore %s (%w)", restoreVariable, shellword.Quote(shell[restoreVariable]), ErrUsage)
		}
		return r, nil
	}
	text := unquote(args.Text(command.RestoreTarget))
	if strings.EqualFold(text, withdrawn) {
		r.off = true
		return r, nil
	}
	if args.Given(command.Hosts) {
		return r, fmt.Errorf("--restore brings the project back on this host alone: add --hosts in a later run, when the data is back (%w)", ErrUsage)
	}
	if strings.EqualFold(text, "latest") {
		text = "latest"
	}
	target, err := backup.ParseRecoveryTarget(text)
	if err != nil {
		return r, fmt.Errorf("--restore %w (%w)", err, ErrUsage)
	}
	r.given, r.moment = true, target
	return r, nil
}

// impliedAddress returns a value for --backup that need not be typed, or "". It writes the backup file again if that is lost,
// or if the user has brought a key.
func (r restoreRequest) impliedAddress() string {
	if !r.given || !r.options.Backups {
		return ""
	}
	earlier, err := r.shell.ReadEnvFile(r.view.read, r.path(swap.BackupFile))
	lost := errors.Is(err, fs.ErrNotExist)
	bringsKey := r.shell[backupKey] != "" || r.shell["AWS_ACCESS_KEY_ID"] != ""
	dir := r.options.BackupDir
	switch {
	case !lost && !bringsKey:
		return ""
	case dir == "":
		return earlier[backupVariable]
	case path.IsAbs(dir):
		return dir
	}
	return "./" + path.Dir(dir) // each service has its own directory below the one that was typed
}

// plan sets the order in the options. An earlier one stays for as long as the nodes have not carried it out.
func (r restoreRequest) plan(ctx context.Context, mountTable string) (restoreChanges, error) {
	var planned restoreChanges
	earlier := r.options.RestoreOrder
	pending := earlier != "" && !r.lacks(r.orderFile(earlier))
	if pending && !r.given && !r.off {
		planned.note = "An earlier --restore has not been carried out yet. To withdraw it, add --restore off.\n"
		return planned, nil
	}
	r.options.RestoreOrder = ""
	if pending {
		planned.needless = []string{r.orderFile(earlier)}
	}
	if !r.given {
		return planned, nil
	}
	found, err := r.check(ctx, mountTable)
	if err != nil {
		return planned, fmt.Errorf("--restore: %w", err)
	}
	r.moment.Line = found.Line.ID // the bucket may gain other clusters before the nodes read it
	// A new name changes the override, so that `up -d` starts nodes again that run already, or have failed at another target.
	r.options.RestoreOrder = randomHex(4)
	planned.files = []file{
		{path: r.path(swap.RestoreDir), mode: fs.ModeDir | 0o777}, // the UID of Postgres is unknown
		{path: r.orderFile(r.options.RestoreOrder), text: restoreorder.Text(r.moment), mode: 0o644},
	}
	planned.note = found.description
	return planned, nil
}

func (r restoreRequest) orderFile(name string) string {
	return r.path(path.Join(swap.RestoreDir, name))
}

func (r restoreRequest) check(ctx context.Context, mountTable string) (restorable, error) {
	variables, err := r.nodeVariables()
	if err != nil {
		return restorable{}, err
	}
	if variables[restoreVariable] != "" {
		return restorable{}, fmt.Errorf("%s is set too, and would restore again after each docker compose down -v: remove it from the shell, .env, %s and the compose file",
			restoreVariable, r.path(swap.SettingsFile))
	}
	source, err := r.openSource(variables, mountTable)
	if err != nil {
		return restorable{}, err
	}
	return source.find(ctx, r.moment)
}

// nodeVariables returns those that the nodes will have after this run.
func (r restoreRequest) nodeVariables() (composefile.Variables, error) {
	project, err := composefile.ReadVariables(r.view.read, r.shell)
	if err != nil {
		return nil, err
	}
	read := func(name string) ([]byte, error) {
		if name == r.path(swap.BackupFile) && r.backups.env != "" {
			return []byte(r.backups.env), nil
		}
		return r.view.read(name)
	}
	names := []string{swap.SettingsFile}
	if r.options.Backups {
		names = append(names, swap.BackupFile)
	}
	variables := r.target.Variables()
	for _, name := range names {
		defined, err := project.ReadEnvFile(read, r.path(name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		maps.Copy(variables, defined)
	}
	for _, name := range []string{restoreVariable, restoreVariable + "_FROM"} { // the override passes them on
		if project[name] != "" {
			variables[name] = project[name]
		}
	}
	return variables, nil
}
