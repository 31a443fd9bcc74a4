// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/sys/user"
)

// postgresUser is the name of the image's user. Its UID differs (999 on Debian, 70 on Alpine), so it is looked up.
const postgresUser = "postgres"

// osUser is a user of the system. os/user is not used: without cgo it reads the same files, but asks for the
// current user in ways that fail under an arbitrary --user.
type osUser struct {
	Name   string // empty if the UID is not in /etc/passwd (--user 1000)
	UID    int
	GID    int
	Groups []int // supplementary
	Home   string
}

// defaultHome is the home of the official images' postgres user.
const defaultHome = "/var/lib/postgresql"

// findUser returns who Postgres runs as: the image's postgres user when we are root, ourselves otherwise.
func findUser(readFile func(string) ([]byte, error)) (osUser, error) {
	passwd, err := readFile("/etc/passwd")
	if err != nil {
		return osUser{}, fmt.Errorf("find user: %w", err)
	}
	uid := os.Geteuid()
	u, found := parsePasswd(string(passwd), func(name string, id int) bool {
		if uid == 0 {
			return name == postgresUser
		}
		return id == uid
	})
	switch {
	case !found && uid == 0:
		return osUser{}, fmt.Errorf("find user: there is no user %s in this image; start the container with --user", postgresUser)
	case !found:
		return osUser{UID: uid, GID: os.Getegid(), Home: defaultHome}, nil
	case uid != 0:
		u.GID = os.Getegid()
		return u, nil
	}
	groups, err := readFile("/etc/group")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return osUser{}, fmt.Errorf("find user: %w", err)
	}
	u.Groups = parseGroups(string(groups), u.Name, u.GID)
	return u, nil
}

// nobodyID is the UID and GID of nobody, for images without a postgres user.
const nobodyID = 65534

// unprivilegedUser returns the user for a container without Postgres, whose image may have no users at all.
func unprivilegedUser() osUser {
	u, err := findUser(os.ReadFile)
	switch uid := os.Geteuid(); {
	case err == nil:
		return u
	case uid == 0:
		return osUser{Name: "nobody", UID: nobodyID, GID: nobodyID}
	default:
		return osUser{UID: uid, GID: os.Getegid()}
	}
}

// nodeUser returns the user that runs the node in this container, never root. That is the image's user or, with --user,
// the owner of one of these files.
func nodeUser(files ...string) osUser {
	u := unprivilegedUser()
	for _, file := range files {
		info, err := os.Lstat(file)
		if err != nil || ownerUID(info) == 0 {
			continue
		}
		if ownerUID(info) != u.UID {
			return osUser{UID: ownerUID(info), GID: nobodyID}
		}
		break
	}
	return u
}

// Well-formed lines of /etc/passwd and /etc/group. Only these go to the library, which reads a missing or malformed ID
// as 0: that would run Postgres as root, or in root's group.
var (
	passwdLine = regexp.MustCompile(`^[^:]*:[^:]*:\d{1,10}:\d{1,10}:[^:]*:[^:]*:`)
	groupLine  = regexp.MustCompile(`^[^:]*:[^:]*:\d{1,10}:`)
)

// parseEntries parses each well-formed line separately, so that one the library rejects does not hide the others.
func parseEntries[T any](text string, wellFormed *regexp.Regexp, parse func(io.Reader) ([]T, error)) (all []T) {
	for line := range strings.Lines(text) {
		if !wellFormed.MatchString(line) {
			continue
		}
		if entries, err := parse(strings.NewReader(line)); err == nil {
			all = append(all, entries...)
		}
	}
	return all
}

// parsePasswd returns the first user in the contents of /etc/passwd that matches.
func parsePasswd(text string, match func(name string, uid int) bool) (osUser, bool) {
	for _, entry := range parseEntries(text, passwdLine, user.ParsePasswd) {
		if !match(entry.Name, entry.Uid) {
			continue
		}
		u := osUser{Name: entry.Name, UID: entry.Uid, GID: entry.Gid, Home: entry.Home}
		if !filepath.IsAbs(u.Home) {
			u.Home = defaultHome
		}
		return u, true
	}
	return osUser{}, false
}

// parseGroups lists a user's groups, the primary one first. Postgres may need one of them, such as ssl-cert, to read
// its TLS key.
func parseGroups(text, name string, primary int) []int {
	groups := []int{primary}
	for _, g := range parseEntries(text, groupLine, user.ParseGroup) {
		if slices.Contains(g.List, name) && !slices.Contains(groups, g.Gid) {
			groups = append(groups, g.Gid)
		}
	}
	return groups
}

// dropPrivileges permanently switches this process to the user. If the children switched instead, the kernel would
// clear their PR_SET_PDEATHSIG. As the postgres user, PID 1 can kill Postgres and nothing else.
func (u osUser) dropPrivileges() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if err := syscall.Setgroups(u.Groups); err != nil {
		return fmt.Errorf("become user %s: set groups: %w", u.Name, err)
	}
	if err := syscall.Setgid(u.GID); err != nil {
		return fmt.Errorf("become user %s: set group: %w", u.Name, err)
	}
	if err := syscall.Setuid(u.UID); err != nil {
		return fmt.Errorf("become user %s: %w", u.Name, err)
	}
	if err := setDumpable(false); err != nil {
		return fmt.Errorf("become user %s: hide this process: %w", u.Name, err)
	}
	if u.UID != 0 && syscall.Setuid(0) == nil {
		return errors.New("become user " + u.Name + ": root privileges could be regained")
	}
	return nil
}
