// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

// restoreSource is a project's backups, as init reads them before the nodes do.
type restoreSource struct {
	bucket  bucket.Bucket
	shown   string // the address as the user knows it
	keyFile string // where the project has the key
	major   int    // of the service's image; zero: unknown
}

// restorable is a target that has passed all checks.
type restorable struct {
	backup.Found
	description string
}

func (r restoreRequest) openSource(variables composefile.Variables, mountTable string) (restoreSource, error) {
	source := restoreSource{keyFile: r.path(swap.BackupFile), major: r.target.Major()}
	var environ []string
	for name, value := range variables {
		environ = append(environ, name+"="+value)
	}
	if !slices.ContainsFunc(environ, namesBackups) {
		return source, errors.New("the project does not say where its backups are: add the --backup ADDRESS with which they were made, " +
			"and pass their key with docker run -e " + backupKey)
	}
	cfg, err := config.ParseBackup(environ, r.readNodeFile)
	if err != nil {
		return source, err
	}
	address := cmp.Or(cfg.RestoreFrom, cfg.Backup)
	inNode, isDirectory := strings.CutPrefix(address, "file://")
	if isDirectory {
		source.shown = r.target.OnHost(r.options, inNode)
		if source.shown == "" {
			return source, fmt.Errorf("init cannot read %s, which is in no directory of the host: let the nodes check it, with %s=latest docker compose up -d", address, restoreVariable)
		}
		dir, err := r.backupDirectory(source.shown, mountTable)
		if err != nil {
			return source, err
		}
		address = "file://" + dir
	}
	keys := bucket.Credentials{KeyID: cfg.S3KeyID, Secret: cfg.S3Secret.Reveal(), Token: cfg.S3Token.Reveal(), AgeKeys: cfg.BackupKey.Reveal()}
	source.bucket, err = bucket.Open(address, keys)
	if err != nil {
		return source, err
	}
	source.shown = cmp.Or(source.shown, source.bucket.String())
	return source, nil
}

func namesBackups(entry string) bool {
	name, value, _ := strings.Cut(entry, "=")
	name = strings.TrimSuffix(name, "_FILE")
	return value != "" && (name == backupVariable || name == restoreVariable+"_FROM")
}

// readNodeFile reads the file of a _FILE variable.
func (r restoreRequest) readNodeFile(name string) ([]byte, error) {
	onHost := r.target.OnHost(r.options, name)
	if onHost == "" {
		return nil, fmt.Errorf("init sees only files that are mounted from the host: let the nodes read it, with %s=latest docker compose up -d", restoreVariable)
	}
	return r.view.read(onHost)
}

// backupDirectory returns where init's container has a directory of the host, once it has checked the files there.
func (r restoreRequest) backupDirectory(onHost, mountTable string) (string, error) {
	dir := path.Join(r.view.project, onHost)
	if isElsewhere(onHost) {
		dir = path.Join("/", onHost)
		if !isMounted(dir, mountTable) {
			return "", unseenError{onHost}
		}
	} else {
		_, err := r.view.reach(onHost)
		if err != nil {
			return "", err
		}
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) || (err == nil && len(entries) == 0) {
		return "", fmt.Errorf("there are no backups in %s: put your copy of that directory there", onHost)
	}
	if err != nil {
		return "", fmt.Errorf("%w: run init as root, without --user", err)
	}
	uid, fixed := r.target.FixedUID()
	if !fixed { // a node that starts as root takes the files over
		return dir, nil
	}
	other, err := firstOwnedByOther(dir, uid)
	if err == nil && other != "" {
		err = fmt.Errorf("the service runs as user %d, and %s belongs to another: sudo chown -R %[1]d %[3]s",
			uid, path.Join(onHost, relative(dir, other)), shellword.Quote(onHost))
	}
	return dir, err
}

// isMounted tells a directory of the host from one of init's image, such as /mnt.
func isMounted(dir, mountTable string) bool {
	for _, m := range mounts.Parse(mountTable) {
		if m.Mountpoint != "/" && config.Inside(dir, m.Mountpoint) {
			return true
		}
	}
	return false
}

// firstOwnedByOther returns "" if all below a directory belongs to a user. The directory itself may be open to all instead.
func firstOwnedByOther(dir string, uid int) (other string, err error) {
	err = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		openTop := name == dir && info.Mode().Perm() == 0o777
		if openTop || int(info.Sys().(*syscall.Stat_t).Uid) == uid {
			return nil
		}
		other = name
		return fs.SkipAll
	})
	return other, err
}

// find plans the restore as a node will. Unless the target is the end, that reads the WAL which leads to it.
func (s restoreSource) find(ctx context.Context, target backup.RecoveryTarget) (restorable, error) {
	spool := filepath.Join(os.TempDir(), "pgquorum-search-"+randomHex(4))
	defer os.RemoveAll(spool) //nolint:errcheck // it is scratch space
	found, err := backup.Search{Bucket: s.bucket, Spool: spool}.Find(ctx, target)
	if err != nil {
		return restorable{}, s.explain(ctx, target, err)
	}
	if found.Base.Key != "" && !slices.Contains(bucket.KeyIDs(s.bucket), found.Base.Key) {
		return restorable{}, s.missingKey(fmt.Errorf("the base backup is encrypted with the key whose public key ends with %s", found.Base.Key))
	}
	if s.major != 0 && s.major != found.Line.Postgres {
		return restorable{}, fmt.Errorf("%s is a backup of Postgres %d, and the service's image has %d: go back to an image of %[2]d, and upgrade after the restore",
			found.Line.ID, found.Line.Postgres, s.major)
	}
	lastWrite, err := found.Line.LastWrite(ctx)
	if err != nil {
		return restorable{}, err
	}
	description := fmt.Sprintf("Found %s in %s: %s, last written %s.\n", found.Line.ID, s.shown, bytesize.Format(found.Base.Bytes), shownTime(lastWrite))
	if !found.LastCommit.IsZero() {
		description += "The last commit to be restored is that of " + shownTime(found.LastCommit) + ".\n"
	}
	if found.Warning() != "" {
		description += found.Warning() + "\n"
	}
	return restorable{found, description}, nil
}

func shownTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// explain words the error of a search, which is written for the nodes' variables, for the user of init.
func (s restoreSource) explain(ctx context.Context, target backup.RecoveryTarget, cause error) error {
	forInit := strings.NewReplacer("set PGQUORUM_RESTORE=", "use --restore ", "PGQUORUM_RESTORE=", "--restore ", "PGQUORUM_RESTORE", "--restore",
		s.bucket.String(), s.shown, ": add it on every node, after a comma if there is another", "")
	reworded := errors.New(forInit.Replace(cause.Error()))
	_, unreachable := errors.AsType[*net.OpError](cause)
	switch {
	case errors.Is(cause, bucket.ErrNoKey):
		return s.missingKey(reworded)
	case errors.Is(cause, backup.ErrSeveralClusters):
		return s.offerChoice(ctx, target)
	case unreachable:
		return fmt.Errorf("%w\ninit reads the bucket from its own container: if that needs a network, add --network to docker run", reworded)
	}
	return reworded
}

func (s restoreSource) missingKey(cause error) error {
	return fmt.Errorf("%w\nPut your copy of %s in place, or pass the key with docker run -e %s", cause, s.keyFile, backupKey)
}

// offerChoice returns the error that lists the clusters, each with the option that selects it.
func (s restoreSource) offerChoice(ctx context.Context, target backup.RecoveryTarget) error {
	all, err := backup.Repositories(ctx, s.bucket)
	if err != nil {
		return err
	}
	var list strings.Builder
	table := tabwriter.NewWriter(&list, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "  OPTION\tSIZE\tBEGAN\tLAST WRITE\tPOSTGRES\tCLUSTER\n")
	for _, repo := range all {
		bases, errBases := repo.BaseBackups(ctx)
		lastWrite, errWrite := repo.LastWrite(ctx)
		err := cmp.Or(errBases, errWrite)
		if err != nil {
			return err
		}
		size := "no base backup"
		if len(bases) > 0 {
			size = bytesize.Format(uint64(bases[len(bases)-1].Bytes))
		}
		target.Line = repo.ID
		fmt.Fprintf(table, "  --restore %s\t%s\t%s\t%s\t%d\t%q\n", shellword.Quote(target.String()), size, shownTime(repo.Began), shownTime(lastWrite), repo.Postgres, repo.Cluster)
	}
	_ = table.Flush() // it writes to memory
	return fmt.Errorf("%s has the backups of several clusters. Choose one; the newest may be an empty one that was started by mistake:\n\n%s", s.shown, list.String())
}
