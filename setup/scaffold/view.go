// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/internal/shellword"
)

// view is as much of the host as init's container has mounted. Whatever a project needs beyond it has one remedy: a
// command that mounts more.
type view struct {
	mounted string   // the directory of --dir
	project string   // that of the first compose file
	files   []string // of --from, from there
	onHost  string   // the project's directory within its file system; empty if unknown
	home    string   // the user's directory, if init runs on the host itself

	levels    int      // how far above the project a path has led
	elsewhere []string // files that were read by an absolute path, or from the home directory
}

// unseenError is about a path that the container lacks, although the host may have it.
type unseenError struct{ name string }

func (e unseenError) Error() string { return e.name + " is outside the directory that init can see" }

// Is lets an optional file pass for missing if it would need a mount of its own, at which Docker fails for a missing one.
func (e unseenError) Is(target error) bool { return target == fs.ErrNotExist && isElsewhere(e.name) }

func isElsewhere(name string) bool { return path.IsAbs(name) || strings.HasPrefix(name, "~/") }

func newView(mounted string, typed []string, mountTable string) (v *view, err error) {
	v = &view{}
	if v.mounted, err = filepath.Abs(mounted); err != nil {
		return nil, err
	}
	for _, name := range typed {
		full := under(v.mounted, typedPath(name))
		info, err := os.Stat(full)
		if errors.Is(err, fs.ErrPermission) {
			return nil, fmt.Errorf("%w: if the host has SELinux, add --security-opt label=disable to docker run", err)
		}
		if err != nil || info.IsDir() {
			return nil, fmt.Errorf(`there is no file %q: run init in your project's directory with -v "$PWD:%s", and give --from a path from there`, full, v.mounted)
		}
		v.project = cmp.Or(v.project, path.Dir(full))
		v.files = append(v.files, relative(v.project, full))
	}
	if !config.Inside(v.project, v.mounted) { // it has a mount of its own
		v.mounted = v.project
	}
	v.locate(mountTable)
	return v, nil
}

// locate finds the project in the text of /proc/self/mountinfo.
func (v *view) locate(mountTable string) {
	for _, m := range mounts.Parse(mountTable) {
		if m.Mountpoint == v.mounted {
			root := regexp.MustCompile(`^/@[^/]*`).ReplaceAllString(m.Root, "") // the name of a Btrfs subvolume
			v.onHost = path.Join("/", root, relative(v.mounted, v.project))
		}
	}
}

func typedPath(name string) string { return strings.ReplaceAll(unquote(name), `\`, "/") }

func under(dir, name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(dir, name)
}

func relative(dir, name string) string {
	below, _ := filepath.Rel(dir, name) // both are absolute
	return below
}

// typedFile returns the path from the project of a file that was typed like those of --from, or else from the project.
func (v *view) typedFile(typed string) string {
	name := typedPath(typed)
	_, err := os.Stat(under(v.mounted, name))
	if err != nil || isElsewhere(name) {
		return name
	}
	return relative(v.project, under(v.mounted, name))
}

// reach returns the path from the mounted directory of one that is relative to the project.
func (v *view) reach(name string) (string, error) {
	name = path.Clean(name)
	levels := strings.Count(name+"/", "../")
	v.levels = max(v.levels, levels)
	fromMounted := path.Join(relative(v.mounted, v.project), name)
	if !filepath.IsLocal(fromMounted) {
		return "", unseenError{name}
	}
	return fromMounted, nil
}

func (v *view) read(name string) ([]byte, error) {
	if v.home != "" { // nothing is hidden
		if rest, inHome := strings.CutPrefix(name, "~/"); inHome {
			name = path.Join(v.home, rest)
		}
		return bounded.ReadSettingFile(under(v.project, name))
	}
	if isElsewhere(name) {
		return v.readElsewhere(name)
	}
	_, unseen := v.reach(name)
	text, err := bounded.ReadSettingFile(path.Join(v.project, name)) // it may have a mount of its own
	if errors.Is(err, fs.ErrNotExist) && unseen != nil {
		return nil, unseen
	}
	return text, err
}

// readElsewhere expects the home directory at /~.
func (v *view) readElsewhere(name string) ([]byte, error) {
	text, err := bounded.ReadSettingFile(path.Join("/", name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, unseenError{name}
	}
	v.elsewhere = append(v.elsewhere, name)
	return text, err
}

// fromProject turns a path of the host into one from the project, unless they have no directory in common. A container
// learns only how the path of a mount ends, and not where the home directory is, so the ends are compared.
func (v *view) fromProject(name string) (relativeName string, near bool) {
	if !isElsewhere(name) {
		return name, true
	}
	name = path.Clean(strings.TrimPrefix(name, "~"))
	for common := cmp.Or(v.onHost, "/"); common != "/"; common = path.Dir(common) {
		for start := name; start != "/"; start = path.Dir(start) {
			if strings.HasSuffix(start, common) || strings.HasSuffix(common, start) {
				return path.Join(relative(v.onHost, common), relative(start, name)), true
			}
		}
	}
	return "", false
}

// widerCommand repeats this run of init with all that it has missed. A directory above is mounted under its path on the
// host, because the shell has no shorter way to name the project within it.
func (v *view) widerCommand(missed unseenError, args command.Args, image string) string {
	options := []string{`-v "$PWD:/out"`}
	flags, project := "", ""
	if v.levels > 0 {
		above := "$PWD" + strings.Repeat("/..", v.levels)
		options = []string{fmt.Sprintf(`-v "%s:/out%[1]s"`, above)}
		flags, project = fmt.Sprintf(` --dir "/out%s"`, above), `"/out$PWD"/`
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(v.elsewhere, missed.name)))) {
		if !isElsewhere(name) {
			continue
		}
		source := shellword.Quote(name)
		if rest, inHome := strings.CutPrefix(name, "~"); inHome {
			source = `"$HOME"` + shellword.Quote(rest)
		}
		options = append(options, fmt.Sprintf("--mount type=bind,readonly,src=%s,dst=%s", source, shellword.Quote(path.Join("/", name))))
	}
	for _, name := range v.files {
		flags += " --from " + project + shellword.Quote(name)
	}
	for _, name := range args.List(command.EnvFile) {
		flags += " --env-file " + shellword.Quote(v.typedFile(name))
	}
	for _, p := range []command.Param{command.Service, command.NodeCount, command.BackupTo, command.RestoreTarget} {
		if args.Given(p) {
			flags += " --" + p.FlagName() + " " + shellword.Quote(args.Text(p))
		}
	}
	if args.Given(command.Hosts) {
		flags += " --hosts " + shellword.Quote(strings.Join(args.List(command.Hosts), ","))
	}
	for _, p := range []command.Param{command.Checksums, command.Build, command.Witness} {
		if args.Given(p) {
			flags += fmt.Sprintf(" --%s=%t", p.FlagName(), args.Bool(p))
		}
	}
	return fmt.Sprintf("Run this in the directory of %s, with any -e that you gave to docker run:\n\n  docker run --rm %s %s init%s\n",
		v.files[0], strings.Join(options, " "), image, flags)
}
