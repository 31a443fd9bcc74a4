// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/entrypoint/internal/composefile"
	"github.com/pgquorum/pgquorum/entrypoint/internal/swap"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/command"
)

const optionsFile = "init.json"

// gitIgnore names what may be committed, so that no later file can slip through.
const gitIgnore = "# pgquorum init rewrites this file.\n*\n!.gitignore\n!" + optionsFile + "\n!" + swap.Dockerfile + "\n!.dockerignore\n"

// imageVariables describe init's own container, although compose files use such names too.
var imageVariables = []string{"HOME", "HOSTNAME", "LANG", "PATH", "PGDATA", "PG_MAJOR", "PG_VERSION", "PWD"}

func checkCombination(args command.Args) error {
	excluded, rule := []command.Param{command.Service, command.NodeCount, command.Checksums, command.Build}, "needs --from"
	if args.Given(command.From) {
		excluded = []command.Param{command.Image, command.Project, command.Hosts, command.Join, command.Witness}
		rule = "does not go with --from, which keeps the project, its image and its machine"
	}
	if i := slices.IndexFunc(excluded, args.Given); i >= 0 {
		return fmt.Errorf("--%s %s", excluded[i].FlagName(), rule)
	}
	if args.Given(command.NodeCount) && !slices.Contains([]string{"1", "3", "5"}, unquote(args.Text(command.NodeCount))) {
		return errors.New("--nodes takes 1, 3 or 5, because a failover needs a majority")
	}
	return nil
}

// swapper is one run of init --from.
type swapper struct {
	root    *os.Root // the directory of the compose file
	target  swap.Target
	options swap.Options
	backups backups // zero without --backup, even if an earlier run had it
}

func swapIn(podman bool, args command.Args, c Container, stdout io.Writer) error {
	dir, from, err := locate(args.Text(command.Dir), args.List(command.From))
	if err != nil {
		return err
	}
	var s swapper
	if s.root, err = os.OpenRoot(dir); err != nil {
		return err
	}
	defer s.root.Close() //nolint:errcheck // each file was synced
	files, explanation, err := s.plan(from, args, c)
	if err != nil {
		return fmt.Errorf("%w\nnothing was written", err)
	}
	w, err := newWriter(s.root)
	if err != nil {
		return err
	}
	for _, f := range files {
		if err := w.replace(f); err != nil {
			return fmt.Errorf("%w; correct that, and run init again", err)
		}
	}
	if podman {
		explanation = strings.ReplaceAll(explanation, "docker compose", "podman compose")
	}
	fmt.Fprint(stdout, explanation)
	return nil
}

// locate returns the directory of the first compose file, and the paths of all from there.
func locate(mounted string, typed []string) (dir string, files []string, err error) {
	if mounted, err = filepath.Abs(mounted); err != nil {
		return "", nil, err
	}
	for _, name := range typed {
		full := under(mounted, strings.ReplaceAll(unquote(name), `\`, "/"))
		if info, err := os.Stat(full); err != nil || info.IsDir() {
			return "", nil, fmt.Errorf(`there is no file %q: run init in your project's directory with -v "$PWD:%s", and give --from a path from there`, full, mounted)
		}
		dir = cmp.Or(dir, path.Dir(full))
		if name, err = filepath.Rel(dir, full); err != nil {
			return "", nil, err
		}
		files = append(files, name)
	}
	return dir, files, nil
}

func under(dir, name string) string {
	if path.IsAbs(name) {
		return name
	}
	return path.Join(dir, name)
}

func (s *swapper) read(name string) ([]byte, error) {
	return bounded.ReadSettingFile(under(s.root.Name(), name))
}

func (s *swapper) path(name string) string { return path.Join(s.target.Dir, name) }

func (s *swapper) plan(from []string, args command.Args, c Container) (files []file, explanation string, err error) {
	shell := composefile.Variables{}
	for _, entry := range c.Env {
		if name, value, _ := strings.Cut(entry, "="); !slices.Contains(imageVariables, name) {
			shell[name] = value
		}
	}
	if s.target, err = swap.Find(s.read, shell, from, unquote(args.Text(command.Service))); err != nil {
		return nil, "", err
	}
	if err := s.chooseOptions(args); err != nil {
		return nil, "", err
	}
	if args.Given(command.BackupTo) {
		if err := s.chooseBackups(args.Text(command.BackupTo), shell); err != nil {
			return nil, "", fmt.Errorf("--backup: %w (%w)", err, ErrUsage)
		}
	}
	program, err := os.ReadFile(c.Program)
	if err != nil {
		return nil, "", err
	}
	plan, err := s.target.Plan(s.options, string(program))
	if err != nil {
		return nil, "", err
	}
	return s.files(plan, string(program)), plan.Explanation + s.backupAdvice(), nil
}

// chooseOptions applies the arguments to the options of the last run.
func (s *swapper) chooseOptions(args command.Args) error {
	o := &s.options
	text, err := s.read(s.path(optionsFile))
	if err == nil {
		err = json.Unmarshal(text, o)
	}
	if err != nil && (s.target.Swapped || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("%s: %w: restore it, or delete it and %s, and run init with all its earlier options", s.path(optionsFile), err, s.target.Override)
	}
	nodes, _ := strconv.Atoi(unquote(args.Text(command.NodeCount))) // zero if not given
	nodes = cmp.Or(nodes, max(o.Nodes, 0), 3)
	if s.target.Swapped && nodes < o.Nodes {
		return fmt.Errorf("the cluster has %d nodes, and the newest data may be on any: go back to a single server as %s says, "+
			"or delete that file if you have never started it", o.Nodes, s.target.Override)
	}
	hasClones := s.target.Swapped && o.Nodes > 1 // they stay where they are
	if !hasClones {
		o.Clones = s.target.ClonePrefix()
	}
	o.Nodes = nodes
	if args.Given(command.Checksums) {
		o.Checksums = args.Bool(command.Checksums)
	}
	if args.Given(command.Build) {
		o.Build = args.Bool(command.Build)
	}
	o.PagePort = cmp.Or(o.PagePort, randomPagePort())
	if !s.target.Swapped {
		o.ID = randomHex(8)
	}
	return nil
}

// chooseBackups keeps the keys of the last run, without which its backups could not be read.
func (s *swapper) chooseBackups(address string, shell composefile.Variables) error {
	const key = "PGQUORUM_BACKUP_KEY"
	earlier, err := shell.ReadEnvFile(s.read, s.path(swap.BackupFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keys := earlier[key]
	if given := unquote(shell[key]); !strings.Contains(keys, given) {
		keys = strings.TrimSuffix(given+","+keys, ",")
	}
	env := []string{key + "=" + keys}
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"} {
		env = append(env, name+"="+cmp.Or(shell[name], earlier[name]))
	}
	if s.backups, err = newBackups(address, swap.BackupMount, true, Container{Env: env}); err != nil {
		return err
	}
	if s.options.Backups, s.options.BackupDir = true, s.backups.dir; s.backups.inProject() {
		s.options.BackupDir = "./" + path.Join(s.backups.dir, s.target.Service)
	}
	return nil
}

func (s *swapper) backupAdvice() (text string) {
	switch file := s.path(swap.BackupFile); {
	case s.backups.env == "":
		return ""
	case s.backups.noAccessKey:
		text = "\nFirst fill in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in " + file + ", unless an IAM role gives access.\n"
	case path.IsAbs(s.backups.dir):
		text = "\nLet the user who runs Postgres write to " + s.backups.dir + ". Its UID is usually 999, and 70 on Alpine.\n"
	}
	return text + "\nKeep a copy of " + s.path(swap.BackupFile) + " elsewhere: no backup can be restored without its key.\n"
}

// files returns what is to be written. The override comes last, so an interrupted run starts nothing.
//
// The UID of Postgres in the user's image is unknown. So what it must access is open to all, inside directories that only
// their owner can enter on the host.
func (s *swapper) files(plan swap.Plan, program string) []file {
	once := []file{
		{path: s.path(swap.SettingsFile), text: "# Variables for the nodes and the gateway. Add your own: init keeps this file.\n" + recommended + plan.Settings, mode: 0o600},
	}
	if dir := s.options.BackupDir; dir != "" && !path.IsAbs(dir) {
		once = append(once, file{path: path.Clean(dir), mode: fs.ModeDir | fs.ModeSticky | 0o777})
	}
	for _, dir := range plan.NodeDirs {
		once = append(once, file{path: dir, mode: fs.ModeDir | fs.ModeSticky | 0o777})
	}
	files := []file{
		{path: s.target.Dir, mode: fs.ModeDir | 0o700},
		{path: s.path(".gitignore"), text: gitIgnore, mode: 0o644}, // before anything that it has to cover
	}
	for _, name := range []string{swap.SecretFile, swap.GatewayKeyFile} {
		secret := file{path: s.path(name), text: randomHex(24) + "\n", mode: 0o600, keepText: true} // PID 1 reads it, and SQL cannot
		if s.target.Unprivileged() || name == swap.GatewayKeyFile {                                 // the gateway starts as the image's user
			secret.mode = 0o644
		}
		files = append(files, secret)
	}
	for _, f := range once {
		if _, err := s.root.Lstat(f.path); errors.Is(err, fs.ErrNotExist) {
			files = append(files, f)
		}
	}
	if s.backups.env != "" {
		files = append(files, file{path: s.path(swap.BackupFile), text: "# init --backup rewrites this file, but keeps the keys.\n" + s.backups.env, mode: 0o600})
	}
	if plan.Dockerfile != "" {
		files = append(files,
			file{path: s.path(".dockerignore"), text: "*\n!" + plan.ProgramFile + "\n", mode: 0o644},
			file{path: s.path(swap.Dockerfile), text: plan.Dockerfile, mode: 0o644})
	}
	options, _ := json.Marshal(s.options) // plain values
	return append(files,
		file{path: s.path(plan.ProgramFile), text: program, mode: 0o755},
		file{path: s.path(optionsFile), text: string(options) + "\n", mode: 0o644},
		file{path: s.target.Override, text: plan.Override, mode: 0o644})
}
