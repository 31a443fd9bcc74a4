// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgctl/data/restored"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// `pgquorum copy` restores the backups to a target, a point in the past, and runs an ordinary writable server on the
// result, for tests or to rescue rows. That server has the cluster's configuration of the time, but is isolated: it
// archives nothing and runs no subscriptions, so it cannot be mistaken for the original.

// copyMarker is in the data directory of a copy. It is empty until the copy is complete, and then has the target as typed.
const copyMarker = "pgquorum.copy"

// Copy restores a target into dir, unless an earlier call has, and serves it until ctx ends. typed is the target as the user
// gave it: a container that restarts keeps its copy of "1h ago". server has the arguments and the output of Postgres, whose
// exit code is returned.
func (j *Job) Copy(ctx context.Context, target backup.RecoveryTarget, typed, dir string, server proc.Spec) (int, error) {
	lock, err := lockDir(dir)
	if err != nil {
		return 0, fmt.Errorf("lock %s (%w): does another container use this volume?", dir, err)
	}
	defer lock.Close()
	done, err := claimForCopy(dir, typed)
	if err != nil {
		return 0, err
	}
	if done {
		j.Search.Steps.Begin("serving the copy that is already in " + dir)
	} else if err := j.makeCopy(ctx, target, typed, dir); err != nil {
		return 0, errors.Join(err, clearDir(dir, copyMarker, lostAndFound))
	}
	d, err := j.dataDir(dir, kit.DataMajor(dir))
	if err = cmp.Or(err, durable.Remove(d.File("postmaster.pid"))); err != nil {
		return 0, err
	}
	spec := d.command("postgres", append(server.Args, "-D", dir, "-c", "data_directory="+dir)...)
	spec.Stdout, spec.Stderr = server.Stdout, server.Stderr
	child, err := j.Children.Start(spec)
	if err != nil {
		return 0, err
	}
	defer context.AfterFunc(ctx, func() { _ = child.Signal(syscall.SIGINT) })()
	<-child.Done()
	return child.Exit().Status(), nil
}

const lostAndFound = "lost+found"

// claimForCopy reports whether dir has the complete copy. Otherwise it leaves it with only the marker. It deletes nothing
// but an unfinished copy.
func claimForCopy(dir, typed string) (done bool, err error) {
	marker := filepath.Join(dir, copyMarker)
	switch has, err := os.ReadFile(marker); {
	case string(has) == typed:
		return true, nil
	case len(has) > 0:
		return false, fmt.Errorf("%s holds the copy of %q: give this container another volume, or that target", dir, has)
	case err == nil:
		return false, clearDir(dir, copyMarker, lostAndFound)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() != lostAndFound }) {
		return false, cmp.Or(err, fmt.Errorf("%s is not empty, and is left as it is: give this container another volume", dir))
	}
	return false, errors.Join(os.Chmod(dir, 0o700), os.WriteFile(marker, nil, 0o600), durable.SyncDir(dir))
}

func (j *Job) makeCopy(ctx context.Context, target backup.RecoveryTarget, typed, dir string) error {
	found, err := j.find(ctx, target, dir)
	if err != nil {
		return err
	}
	version, warnings, err := found.Config(ctx)
	if err != nil {
		return fmt.Errorf("read the configuration of the backup: %w", err)
	}
	for _, text := range warnings {
		j.Search.Steps.Begin("the configuration may be older than the data: " + text)
	}
	d, err := j.restore(ctx, found, dir)
	if err == nil {
		err = d.configureCopy(version, found.Base.Libraries)
	}
	if err == nil {
		err = durable.SyncVolume(dir)
	}
	if err != nil {
		return err
	}
	j.Search.Steps.Begin("serving " + describe(found))
	return durable.WriteFile(d.File(copyMarker), []byte(typed))
}

// missingConfig stands in for files that the cluster has outside its data directories.
var missingConfig = map[cluster.ConfigFile]string{
	cluster.FileConf: "", cluster.FileAuto: "", cluster.FileIdent: "", cluster.FileHBA: "local all all trust\nhost all all all scram-sha-256\n",
}

// configureCopy writes the cluster's configuration of the target time, if it is known, and isolates the copy. That is in
// postgresql.auto.conf, so that it holds however a server is started there.
func (d *dataDir) configureCopy(version *cluster.ConfigVersion, baseLibraries string) error {
	files := confsync.Files{
		Source: conf.Disk{}, Paths: map[cluster.ConfigFile]string{}, NoRuleIncludes: !pgmajors.RuleIncludes.In(d.major),
		Shared: func(path string) bool { return strings.HasPrefix(filepath.Clean(path), d.Path+"/") },
	}
	var err error
	for name, text := range missingConfig {
		files.Paths[name] = d.File(string(name))
		if _, missing := os.Stat(files.Paths[name]); missing != nil {
			err = errors.Join(err, os.WriteFile(files.Paths[name], []byte(text), 0o600))
		}
	}
	atBase, unreadable := files.Values() // the configuration in the base backup
	atTarget := atBase
	if version != nil && unreadable == nil { // Postgres names a missing include
		atTarget = version.Values
		err = errors.Join(err, files.Apply(confsync.Adopt(atBase, atTarget, files.Mounted()), false))
	}
	// Needs are the libraries to preload, and limits such as max_connections, with which the data has to be started.
	needs := d.targetNeeds(baseLibraries, atBase, atTarget)
	needs.Raise(restored.MaxPrepared, d.PreparedTransactions())
	for path, text := range files.Changed {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
	auto, unread := os.ReadFile(d.File(restored.AutoFile))
	auto = append(auto, "\n# Added by pgquorum copy.\n"...)
	for _, s := range slices.Concat(needs.Settings(), isolation, []string{"allow_in_place_tablespaces=on"}, d.clientSettings(atTarget)) {
		name, value, _ := strings.Cut(s, "=")
		auto = fmt.Appendf(auto, "%s = %s\n", name, conf.Quote(value))
	}
	return errors.Join(err, unread, os.WriteFile(d.File(restored.AutoFile), auto, 0o600))
}

// clientSettings are those by which clients reach a copy.
func (d *dataDir) clientSettings(atTarget cluster.ConfigValues) (settings []string) {
	if !adopted.Load(d.Path).Lacks.Network { // otherwise its rules were not written for the network (PROTOCOL 9.3.j)
		settings = append(settings, "listen_addresses=*")
	}
	_, missing := os.Stat(d.File("server.crt"))
	usedClusterCertificate := atTarget.Setting("ssl") != nil && atTarget.Setting("ssl_cert_file") == nil && missing != nil
	if usedClusterCertificate { // without it the server would not start
		settings = append(settings, "ssl=off")
	}
	return settings
}

// targetNeeds returns the libraries and limits that were in force at the target. A setting that the files have changed since
// the base backup has their value. Any other may have been an argument of the server, so the base backup's value counts too.
func (d *dataDir) targetNeeds(baseLibraries string, atBase, atTarget cluster.ConfigValues) (n restored.Needs) {
	for _, name := range restored.Names {
		before, after := atBase.Setting(name), atTarget.Setting(name)
		if after != nil {
			n.Add(name, *after)
		}
		if changed := (before == nil) != (after == nil) || (after != nil && *before != *after); changed {
			continue
		}
		switch limit, recorded := d.Control.Limits[name]; {
		case name == restored.Preload:
			n.Add(name, baseLibraries)
		case recorded:
			n.Raise(name, limit)
		case after == nil && d.Needs.Limits[name] > 0: // unknown, so it stays as high as for the replay
			n.Raise(name, d.Needs.Limits[name])
		}
	}
	return n
}
