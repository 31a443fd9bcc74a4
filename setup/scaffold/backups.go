// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

const backupMount = "/backup"

// backups is what --backup adds to a project. The zero value adds nothing.
type backups struct {
	env         string
	address     string // as the nodes have it
	dir         string // on the host; a relative one is in the project's directory
	uid         int
	noAccessKey bool
}

// newBackups takes the keys from the container's environment, where they stay out of the shell's history.
func newBackups(address, mount string, oneHost bool, c Container) (b backups, err error) {
	address = unquote(address)
	if dir := strings.TrimPrefix(address, "file://"); !strings.Contains(dir, "://") {
		if b.dir, err = backupDirectory(dir, oneHost); err != nil {
			return b, err
		}
		b.uid, address = c.UID, "file://"+mount
	}
	generated, err := age.GenerateX25519Identity()
	if err != nil {
		return b, err
	}
	given := func(name string) string { return unquote(config.Lookup(c.Env, name)) }
	keys := bucket.Credentials{KeyID: given("AWS_ACCESS_KEY_ID"), Secret: given("AWS_SECRET_ACCESS_KEY"), AgeKeys: cmp.Or(given("PGQUORUM_BACKUP_KEY"), generated.String())}
	if _, err := bucket.Open(address, keys); err != nil { // it connects to nothing
		return b, err
	}
	if strings.ContainsAny(address+keys.KeyID+keys.Secret+keys.AgeKeys, "'\\\r\n") {
		return b, errors.New("the address or a key has an apostrophe, a backslash or a line break, which .env cannot hold")
	}
	b.address = address
	b.env = "# Keep a copy of the key elsewhere: nothing can be restored without it.\n" +
		envLine("PGQUORUM_BACKUP_KEY", keys.AgeKeys) + envLine("PGQUORUM_BACKUP", address)
	if b.dir == "" {
		b.env += envLine("AWS_ACCESS_KEY_ID", keys.KeyID) + envLine("AWS_SECRET_ACCESS_KEY", keys.Secret)
		b.noAccessKey = keys.KeyID == ""
	}
	return b, nil
}

func backupDirectory(typed string, oneHost bool) (string, error) {
	switch dir := path.Clean(typed); {
	case strings.ContainsAny(dir, ":$\"'\\\r\n"), dir == "/", !path.IsAbs(dir) && (!strings.HasPrefix(typed, "./") || dir[0] == '.'):
		return "", errors.New("give s3://BUCKET/PREFIX, or a directory such as /mnt/backups or ./backups, without colons, quotes and dollar signs")
	case path.IsAbs(dir), oneHost:
		return dir, nil
	}
	return "", errors.New("all machines must write to one directory: give the absolute path of a network share, or s3://BUCKET/PREFIX")
}

func unquote(text string) string { return strings.Trim(textfile.Decode(text), " \t\r\n\"'") }

func envLine(name, value string) string {
	if strings.ContainsAny(value, " \t#$\"") {
		value = "'" + value + "'"
	}
	return name + "=" + value + "\n"
}

func (b backups) inProject() bool { return b.dir != "" && !path.IsAbs(b.dir) }

func (b backups) directory() []file {
	if !b.inProject() {
		return nil
	}
	return []file{{path: b.dir, mode: fs.ModeDir, owner: b.uid}}
}

// below returns the directory as a path from the mounted one, if it is there. The user may have typed an absolute path.
func (b backups) below(mounted, mountTable string) []string {
	v := view{mounted: path.Clean(mounted), project: path.Clean(mounted)}
	v.locate(mountTable)
	dir, near := v.fromProject(b.dir)
	if !near || !filepath.IsLocal(dir) {
		return nil
	}
	return []string{dir}
}

// mount adds the directory to the nodes of a compose file.
func (b backups) mount(compose string) string {
	if b.dir == "" {
		return compose
	}
	volume := b.dir + ":" + backupMount
	if b.inProject() {
		volume = "./" + volume
	}
	return regexp.MustCompile(`"(pg\d|data):/var/lib/postgresql"`).ReplaceAllString(compose, fmt.Sprintf("$0, %q", volume))
}

// advice says what is left to do. Nodes do not take a directory over themselves: it may be a share that is not mounted yet.
func (b backups) advice() (text string) {
	switch {
	case b.env == "":
		return ""
	case b.noAccessKey:
		text = "\nBefore that, fill in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in .env, unless an IAM role gives access.\n"
	case path.IsAbs(b.dir):
		text = fmt.Sprintf("\nBefore that, make %s one directory for all nodes, and let them write there: chown %d '%[1]s'\n", b.dir, b.uid)
	}
	return text + "\nBackups are encrypted with PGQUORUM_BACKUP_KEY in .env. Keep a copy elsewhere: nothing can be restored without it.\n"
}
