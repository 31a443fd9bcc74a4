// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

const (
	optionsFile = swap.OptionsFile
	backupKey   = "PGQUORUM_BACKUP_KEY"
)

func checkCombination(args command.Args) error {
	excluded, rule := []command.Param{command.EnvFile, command.Service, command.NodeCount, command.Checksums, command.Build, command.RestoreTarget, command.Refresh}, "needs --from"
	switch {
	case args.Bool(command.Print):
		excluded = []command.Param{command.From, command.EnvFile, command.NodeCount, command.Build, command.RestoreTarget, command.Refresh,
			command.Project, command.Hosts, command.Join, command.Witness}
		rule = "does not go with --print, which reads standard input, and gives it one node (docs/guides/managers.md)"
	case args.Given(command.From):
		excluded = []command.Param{command.Image, command.Project, command.Join}
		rule = "does not go with --from, which keeps the project and its image"
	}
	if i := slices.IndexFunc(excluded, args.Given); i >= 0 {
		return fmt.Errorf("--%s %s", excluded[i].FlagName(), rule)
	}
	if args.Given(command.NodeCount) && !slices.Contains([]string{"1", "3", "5"}, unquote(args.Text(command.NodeCount))) {
		return errors.New("--nodes takes 1, 3 or 5, because a failover needs a majority")
	}
	if args.Given(command.Hosts) && args.Given(command.NodeCount) {
		return errors.New("--nodes does not go with --hosts, which gives each machine one node")
	}
	if args.Given(command.From) && args.Given(command.Witness) && !args.Given(command.Hosts) {
		return errors.New("--witness needs --hosts, whose last machine it concerns")
	}
	return nil
}

// swapper is one run of init --from.
type swapper struct {
	view    *view
	root    *os.Root // the directory of the compose file
	mounted *os.Root // that one, or one above
	target  swap.Target
	options swap.Options
	// wasInPlace is the Options.InPlace of the last run.
	wasInPlace bool
	backups    backups // zero without --backup, even if an earlier run had it
	// refreshes: the deploy script runs init on the host itself, perhaps on one that has only the database's part of the project.
	refreshes bool
	program   string // the path of this one
}

// changes are what a run does, in this order.
type changes struct {
	ignoreFiles []file // from the mounted directory
	files       []file
	needless    []string // of an earlier run
	programFile string
	explanation string
}

func swapIn(podman bool, args command.Args, c Container, stdout io.Writer) (err error) {
	if podman && args.Given(command.Hosts) {
		return fmt.Errorf("--from with --hosts needs Docker, as its script %s does: for Podman, see docs/guides/layouts.md#podman", swap.DeployFile)
	}
	s := swapper{refreshes: args.Bool(command.Refresh), program: c.Program}
	if s.view, err = newView(args.Text(command.Dir), args.List(command.From), c.MountTable); err != nil {
		return err
	}
	if s.refreshes {
		s.view.home = config.Lookup(c.Env, "HOME")
	}
	if s.mounted, err = os.OpenRoot(s.view.mounted); err != nil {
		return err
	}
	defer s.mounted.Close() //nolint:errcheck // each file was synced
	if s.root, err = os.OpenRoot(s.view.project); err != nil {
		return err
	}
	defer s.root.Close() //nolint:errcheck // each file was synced
	forRuntime := strings.NewReplacer()
	if podman {
		forRuntime = strings.NewReplacer("docker compose", "podman compose", "docker run", "podman run")
	}
	planned, err := s.plan(args, c)
	if missed, unseen := errors.AsType[unseenError](err); unseen && !s.refreshes {
		err = fmt.Errorf("%w\n%s", err, forRuntime.Replace(s.view.widerCommand(missed, args, c.Image)))
	}
	if err != nil {
		return fmt.Errorf("%w\nnothing was written", err)
	}
	if err := s.apply(planned); err != nil {
		return fmt.Errorf("%w; correct that, and run init again", err)
	}
	fmt.Fprint(stdout, forRuntime.Replace(planned.explanation))
	return nil
}

func (s *swapper) apply(c changes) error {
	w, err := newWriter(s.root)
	if err != nil {
		return err
	}
	above := writer{root: s.mounted, uid: w.uid, gid: w.gid}
	for _, f := range c.ignoreFiles {
		if err := above.create(f); err != nil {
			return err
		}
	}
	for _, f := range c.files {
		if err := w.replace(f); err != nil {
			return err
		}
	}
	for _, name := range c.needless {
		err := s.root.Remove(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	inForce, _ := s.root.ReadFile(s.target.Override) // it may not exist until the deploy script has run
	return removeOldPrograms(s.root, s.target.Dir, c.programFile+"\n"+textfile.Decode(inForce))
}

func (s *swapper) path(name string) string { return path.Join(s.target.Dir, name) }

func (s *swapper) lacks(name string) bool {
	_, err := s.root.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

func (s *swapper) plan(args command.Args, c Container) (planned changes, err error) {
	if err := checkUnmanagedProject(s.view, c.Image); err != nil {
		return planned, err
	}
	shell := swap.Shell(c.Env)
	if err := s.find(args, shell); err != nil {
		return planned, err
	}
	restore, err := newRestoreRequest(s, args, shell)
	if err != nil {
		return planned, err
	}
	if err := s.chooseMachines(args, restore); err != nil {
		return planned, err
	}
	if err := s.chooseOptions(args); err != nil {
		return planned, err
	}
	lostKey := s.options.Backups && s.lacks(s.path(swap.BackupFile))
	address := cmp.Or(args.Text(command.BackupTo), restore.impliedAddress())
	if lostKey && address == "" {
		return planned, fmt.Errorf("%s is missing, which has the address and the key of the backups: put your copy there; "+
			"or add --backup ADDRESS, and pass the old key, if you have it, with docker run -e %s", s.path(swap.BackupFile), backupKey)
	}
	if address != "" || args.Given(command.BackupTo) {
		if err := s.chooseBackups(address, shell); err != nil {
			return planned, fmt.Errorf("--backup: %w (%w)", err, ErrUsage)
		}
	}
	order, err := restore.plan(context.Background(), c.MountTable)
	if err != nil {
		return planned, err
	}
	program, err := os.ReadFile(s.program)
	if err != nil {
		return planned, err
	}
	plan, err := s.target.Plan(s.options, string(program))
	if err != nil {
		return planned, err
	}
	ignoreFiles, note, err := s.ignoreFiles(newExclusions(s.mounted))
	if err != nil {
		return planned, err
	}
	if lostKey && shell[backupKey] == "" && !restore.given {
		note += "WARNING: " + s.path(swap.BackupFile) + " was missing. Its new key cannot read the earlier backups.\n"
	}
	settings, err := s.settingsFiles(plan)
	if err != nil {
		return planned, err
	}
	planned = changes{ignoreFiles: ignoreFiles, files: s.files(plan, settings, string(program), c.Image), programFile: plan.ProgramFile}
	planned.needless = s.needlessStaged(plan)
	if plan.Dockerfile == "" && !s.buildsUntilDeployed(plan) {
		planned.needless = append(planned.needless, s.path(swap.Dockerfile), s.path(dockerIgnoreFile), s.path(swap.ProgramFile))
	}
	order.addTo(&planned)
	note = order.note + listChanges(relative(s.view.mounted, s.view.project), ignoreFiles) + note + s.exposureNote() + s.lossNote()
	planned.explanation = note + plan.Explanation + s.backupAdvice()
	return planned, nil
}

// find reads the project, and the options of the last run. Their env files may change the project, so it is then read again.
func (s *swapper) find(args command.Args, shell composefile.Variables) (err error) {
	var given []string
	for _, name := range args.List(command.EnvFile) {
		given = append(given, s.view.typedFile(name))
	}
	shell[composefile.EnvFilesVariable] = cmp.Or(strings.Join(given, ","), shell[composefile.EnvFilesVariable])
	service := unquote(args.Text(command.Service))
	if s.target, err = swap.Find(s.view.read, shell, s.view.files, service); err != nil {
		return err
	}
	if err := s.readOptions(); err != nil {
		return err
	}
	if len(shell.EnvFiles()) > 0 || len(s.options.EnvFiles) == 0 {
		s.options.EnvFiles = shell.EnvFiles()
		return nil
	}
	shell[composefile.EnvFilesVariable] = strings.Join(s.options.EnvFiles, ",")
	s.target, err = swap.Find(s.view.read, shell, s.view.files, s.target.Service)
	return err
}

func (s *swapper) readOptions() error {
	text, err := s.view.read(s.path(optionsFile))
	if err == nil {
		err = json.Unmarshal([]byte(textfile.Decode(text)), &s.options)
	}
	if err != nil && (s.target.Swapped || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("%s: %w: restore it, or delete it and %s, and run init with all its earlier options", s.path(optionsFile), err, s.target.Override)
	}
	return nil
}

// lossNote names the files of an earlier run that this one has to make up, as in a fresh clone.
func (s *swapper) lossNote() (note string) {
	if !s.target.Swapped {
		return ""
	}
	if s.lacks(s.path(swap.SettingsFile)) {
		note += s.path(swap.SettingsFile) + " was missing. Put your own variables back into the new one.\n"
	}
	if s.target.RunsInPlace || s.options.PlansInPlace() { // it has no secrets
		return note
	}
	lacksSecret := s.lacks(s.path(swap.SecretFile)) || s.lacks(s.path(swap.GatewayKeyFile))
	if lacksSecret && len(s.options.Machines) > 0 {
		note += "A secret was missing, and is new. If the cluster runs, copy " + s.target.Dir + "/pgquorum_* from one of its machines.\n"
	} else if lacksSecret {
		note += "A secret was missing, and is new. If the cluster runs with the old one, add --force-recreate to the next command.\n"
	}
	return note
}

// chooseOptions applies the arguments to the options of the last run.
func (s *swapper) chooseOptions(args command.Args) error {
	o := &s.options
	asked, _ := strconv.Atoi(unquote(args.Text(command.NodeCount))) // zero if not given
	nodes := cmp.Or(asked, max(o.Nodes, 0), 1)
	if s.target.Swapped && !s.target.Spread && nodes < o.Nodes {
		return fmt.Errorf("the cluster has %d nodes, and the newest data may be on any: go back to a single server as %s says, "+
			"or delete that file if you have never started it", o.Nodes, s.target.Override)
	}
	hasClones := s.target.Swapped && o.Nodes > 1 // they stay where they are
	if !hasClones {
		o.Clones = s.target.ClonePrefix()
	}
	// Without an override, the last run's options still count: git may have ignored that file, and the cluster may exist.
	isNew := o.Nodes <= 0 || (!s.target.Swapped && asked != 0)
	s.wasInPlace = o.InPlace
	o.Nodes, o.InPlace = nodes, nodes == 1 && (isNew || o.InPlace)
	if o.InPlace {
		o.DataDir = s.target.PinnedDataDir(o.DataDir)
	}
	if args.Given(command.Checksums) {
		o.Checksums = args.Bool(command.Checksums)
	}
	if args.Given(command.Build) {
		o.Build = args.Bool(command.Build)
	}
	if !s.target.Swapped && !s.isStaged() {
		o.ID = randomHex(8)
	}
	return nil
}

// chooseBackups keeps the keys of the last run, without which its backups could not be read.
func (s *swapper) chooseBackups(address string, shell composefile.Variables) error {
	earlier, err := shell.ReadEnvFile(s.view.read, s.path(swap.BackupFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keys := earlier[backupKey]
	if given := unquote(shell[backupKey]); !strings.Contains(keys, given) {
		keys = strings.TrimSuffix(given+","+keys, ",")
	}
	env := []string{backupKey + "=" + keys}
	for _, name := range []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"} {
		env = append(env, name+"="+cmp.Or(shell[name], earlier[name]))
	}
	if s.backups, err = newBackups(address, swap.BackupMount, true, Container{Env: env}); err != nil {
		return err
	}
	s.options.Backups, s.options.BackupDir, s.options.BackupAddress = true, s.backups.dir, unquote(address)
	if s.backups.inProject() {
		s.options.BackupDir = "./" + path.Join(s.backups.dir, s.target.Service)
	}
	return nil
}

func (s *swapper) backupAdvice() (text string) {
	file := s.path(swap.BackupFile)
	switch {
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
func (s *swapper) files(plan swap.Plan, settings []file, program, image string) []file {
	var once []file
	if dir := s.options.BackupDir; dir != "" && !path.IsAbs(dir) {
		once = append(once, file{path: path.Clean(dir), mode: fs.ModeDir | fs.ModeSticky | 0o777})
	}
	for _, dir := range plan.NodeDirs {
		once = append(once, file{path: dir, mode: fs.ModeDir | fs.ModeSticky | 0o777})
	}
	files := []file{
		{path: s.target.Dir, mode: fs.ModeDir | 0o700},
		{path: s.path(gitIgnoreFile), text: gitIgnore, mode: 0o644}, // before anything that it has to cover
		{path: s.path(swap.ReadmeFile), text: s.readme(image), mode: 0o644, keepText: s.refreshes},
	}
	files = slices.Concat(files, s.shapeFiles(), settings)
	for _, f := range once {
		if s.lacks(f.path) {
			files = append(files, f)
		}
	}
	if s.backups.env != "" {
		files = append(files, file{path: s.path(swap.BackupFile), text: "# init --backup rewrites this file, but keeps the keys.\n" + s.backups.env, mode: 0o600})
	}
	if plan.Dockerfile != "" {
		files = append(files,
			file{path: s.path(dockerIgnoreFile), text: "*\n!" + plan.ProgramFile + "\n!" + swap.ScriptFile + "\n", mode: 0o644},
			file{path: s.path(swap.Dockerfile), text: plan.Dockerfile, mode: 0o644})
	}
	options, _ := json.Marshal(s.options) // plain values
	files = append(files,
		file{path: s.path(plan.ProgramFile), text: program, mode: 0o755, keepText: plan.ProgramFile != swap.ProgramFile},
		file{path: s.path(optionsFile), text: string(options) + "\n", mode: 0o644})
	if plan.Manifest != "" {
		return append(files, s.stagedFiles(plan)...)
	}
	return append(files, file{path: s.target.Override, text: plan.Override, mode: 0o644})
}

// shapeFiles returns the script of a node in place, or else the secrets of a cluster.
func (s *swapper) shapeFiles() (files []file) {
	if s.options.PlansInPlace() {
		return []file{{path: s.path(swap.ScriptFile), text: swap.EntrypointScript, mode: 0o755}}
	}
	for _, name := range []string{swap.SecretFile, swap.GatewayKeyFile} {
		secret := file{path: s.path(name), text: randomHex(24) + "\n", mode: 0o600, keepText: true} // PID 1 reads it, and SQL cannot
		if s.target.Unprivileged() || name == swap.GatewayKeyFile {                                 // the gateway starts as the image's user
			secret.mode = 0o644
		}
		files = append(files, secret)
	}
	return files
}
