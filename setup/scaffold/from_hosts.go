// SPDX-License-Identifier: Apache-2.0

package scaffold

// init --from with --hosts only stages files. The deploy script puts them in force.

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/internal/textfile"
	"github.com/pgquorum/pgquorum/setup/swap"
)

// isStaged reports whether an earlier run has written files for the deploy script. A departure removes the manifest.
func (s *swapper) isStaged() bool { return !s.lacks(s.path(swap.ManifestFile)) }

// chooseMachines applies --hosts and --witness to the machines of the last run.
func (s *swapper) chooseMachines(args command.Args, restore restoreRequest) error {
	isMember := s.target.Spread && !s.lacks(s.path(swap.MachineFile))
	awaitsRestore := s.options.RestoreOrder != "" && !s.lacks(restore.orderFile(s.options.RestoreOrder)) && !restore.off
	switch {
	case restore.given && isMember:
		return fmt.Errorf("--restore is for a new host, but %s makes this one a machine of the cluster. If all are lost, and this is a copy "+
			"of the project, delete that file. Otherwise see docs/guides/spread.md", s.path(swap.MachineFile))
	case restore.given: // the project comes back on one host
		s.options.Machines = nil
	case args.Given(command.Hosts) && awaitsRestore:
		return errors.New("an earlier --restore has not been carried out yet: run docker compose up -d and wait for the data, or add --restore off")
	case args.Given(command.Hosts):
		machines, err := s.nameMachines(args)
		if err != nil && s.refreshes { // init's help is not that of deploy
			return fmt.Errorf("--hosts: %w", err)
		}
		if err != nil {
			return fmt.Errorf("--hosts: %w (%w)", err, ErrUsage)
		}
		s.options.Machines = machines
	case s.target.Spread && args.Given(command.NodeCount):
		return fmt.Errorf("the cluster is on several machines, and the newest data may be on any: change --hosts, "+
			"or first go back to a single server with %s leave", s.path(swap.DeployFile))
	case s.target.Spread && len(s.options.Machines) == 0:
		return fmt.Errorf("the cluster is on several machines, but %s names none: add --hosts with their addresses", s.path(optionsFile))
	case s.target.Spread:
	case args.Given(command.NodeCount), !s.isStaged():
		s.options.Machines = nil
	}
	return nil
}

func (s *swapper) nameMachines(args command.Args) (machines []swap.Machine, err error) {
	var hosts swap.Hosts
	if hosts.Addresses, err = swap.ParseAddresses(args.List(command.Hosts)); err != nil {
		return nil, err
	}
	if args.Given(command.Witness) {
		hosts.Witness = new(args.Bool(command.Witness))
	}
	running := s.runningMachines()
	if s.refreshes && swap.ChangesSeveral(running, hosts.Addresses) {
		return nil, s.severalChanges(running, hosts.Addresses)
	}
	return s.target.NameMachines(hosts, running)
}

// severalChanges refuses what is most likely a typo, since deploy acts on its list unseen. init shows its plan first.
func (s *swapper) severalChanges(running []swap.Machine, asked []netip.Addr) error {
	var present []netip.Addr
	for _, m := range running {
		present = append(present, m.Address)
	}
	program, err := filepath.EvalSymlinks(s.program)
	if err != nil {
		return err
	}
	return fmt.Errorf("the machines are %s, and deploy changes one at a time: check the addresses. If several are lost, run this, and then %s:\n  %s",
		joinAddresses(present), shellword.Quote(s.path(swap.DeployFile)), s.target.InitCommand(program, "--hosts", joinAddresses(asked)))
}

func joinAddresses(addresses []netip.Addr) string {
	texts := make([]string, len(addresses))
	for i, address := range addresses {
		texts[i] = address.String()
	}
	return strings.Join(texts, ",")
}

// runningMachines returns those that have a node. The options may name others, which were never deployed.
func (s *swapper) runningMachines() []swap.Machine {
	if !s.target.Spread {
		return nil
	}
	manifest, err := s.root.ReadFile(s.path(swap.DeployedFile))
	if err != nil { // as in a fresh clone
		return s.options.Machines
	}
	return swap.MachinesOf(string(manifest))
}

// stagedFiles ends with the manifest, without which the script does nothing.
func (s *swapper) stagedFiles(plan swap.Plan) []file {
	files := []file{
		{path: s.path(swap.DeployFile), text: projectDeployScript, mode: 0o755},
		{path: s.path(swap.StagedFile), text: plan.Override, mode: 0o644},
	}
	for _, name := range slices.Sorted(maps.Keys(plan.MachineFiles)) {
		files = append(files, file{path: s.path(name), text: plan.MachineFiles[name], mode: 0o644})
	}
	if s.target.IsListed() && s.lacks(s.target.Override) {
		files = append(files, file{path: s.target.Override, text: swap.EmptyOverride, mode: 0o644})
	}
	return append(files, file{path: s.path(swap.ManifestFile), text: plan.Manifest, mode: 0o644})
}

// needlessStaged returns the files of an earlier run for machines that this one does not have.
func (s *swapper) needlessStaged(plan swap.Plan) (names []string) {
	if plan.Manifest == "" {
		names = []string{s.path(swap.ManifestFile), s.path(swap.StagedFile), s.path(swap.DeployFile), s.path(swap.DeployedFile), s.path(swap.MachineFile)}
	}
	entries, _ := fs.ReadDir(s.root.FS(), s.path(swap.MachinesDir)) // it may not exist
	for _, entry := range entries {
		name := path.Join(swap.MachinesDir, entry.Name())
		if entry.Type().IsRegular() && plan.MachineFiles[name] == "" {
			names = append(names, s.path(name))
		}
	}
	return names
}

// buildsUntilDeployed reports whether an override that stays in force for now builds an image, as that of 0.3.0 does.
func (s *swapper) buildsUntilDeployed(plan swap.Plan) bool {
	inForce, _ := s.root.ReadFile(s.target.Override) // a missing one builds nothing
	return plan.Manifest != "" && strings.Contains(textfile.Decode(inForce), "build: !override")
}
