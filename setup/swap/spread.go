// SPDX-License-Identifier: Apache-2.0

package swap

// A project on several machines has the same override on each, with the gateway and one node. What differs is in a small
// file that the override extends, and that git does not have. init writes neither in its place: the deploy script does,
// one machine at a time, so that no `docker compose up` can run ahead of it.
//
// The nodes stay on the project's networks, and publish two ports on their machine's address. On the host's network, they
// would lose the other services, and the rules that trust 127.0.0.1, on which health checks and scripts rely.

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/internal/shellword"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// The files that a project on several machines has in its Target's Dir.
const (
	DeployFile   = "deploy"
	ManifestFile = "manifest"
	StagedFile   = "override.yml" // the override, until the script copies it
	MachinesDir  = "machines"     // has a MachineFile for each node, under its name
	MachineFile  = "machine.yml"  // the script writes it
	DeployedFile = "deployed"     // the script's copy of the manifest that is in force
)

const (
	raftPortVariable = "PGQUORUM_RAFT_PORT"
	defaultRaftPort  = 7432
	degradeVariable  = "PGQUORUM_DEGRADE"
)

func (o Options) spreads() bool       { return len(o.Machines) > 0 }
func (o Options) spreadsByIPv6() bool { return o.spreads() && o.Machines[0].Address.Is6() }

func (o Options) machineNames() (names []string) {
	for _, m := range o.Machines {
		names = append(names, m.Name)
	}
	return names
}

// nodeService has the same name on every machine.
func (t Target) nodeService() string { return t.stem() + "-node" }

func (t Target) deployCommand() string { return shellword.Quote(path.Join(t.Dir, DeployFile)) }

// machineDocument ends the override. It comes last, because the earlier documents replace the ports and networks.
func (v override) machineDocument() lines {
	var services lines
	file := literal(path.Join(v.Dir, MachineFile))
	services.nest(quote(v.Service)+":", lines{"extends: {file: " + file + ", service: gateway}"})
	services.nest(quote(v.nodeService())+":", lines{"extends: {file: " + file + ", service: node}"})
	l := lines{"---", "# " + v.deployCommand() + " gives each machine its own."}
	l.nest("services:", services)
	return l
}

// spread writes what a project on several machines needs beside the override.
type spread struct {
	override
	settings composefile.Variables // of the nodes, as far as init can see them
	raftPort int
}

// postgresPort is where a machine publishes its node's Postgres. The usual port is for the gateway, if the user wants it.
func (s spread) postgresPort() int { return s.raftPort + 1 }

func (s spread) complete(plan Plan) (Plan, error) {
	if err := s.readSettings(); err != nil {
		return Plan{}, err
	}
	if err := s.check(); err != nil {
		return Plan{}, s.refuse(err)
	}
	plan.MachineFiles = map[string]string{}
	for _, m := range s.Machines {
		plan.MachineFiles[path.Join(MachinesDir, m.Name+".yml")] = s.machineFile(m)
	}
	var err error
	plan.Manifest, err = s.manifest()
	plan.Explanation = s.withOptions(s.explain())
	return plan, err
}

func (s *spread) readSettings() (err error) {
	if s.settings, err = s.nodeSettings(); err != nil {
		return err
	}
	text := cmp.Or(s.settings[raftPortVariable], strconv.Itoa(defaultRaftPort))
	port, err := strconv.ParseUint(strings.TrimSpace(text), 10, 16)
	if err != nil || port == 0 || port == math.MaxUint16 {
		return fmt.Errorf("%s is %q, but it and the next number must be ports: correct it in %s", raftPortVariable, text, path.Join(s.Dir, SettingsFile))
	}
	s.raftPort = int(port)
	return nil
}

func (s spread) machineFile(m Machine) string {
	var out, services lines
	out.addf("# pgquorum init wrote this file for the machine %s. Keep it out of git, and off the other machines.", m.Address)
	services.nest("gateway:", s.gatewayOn(m))
	services.nest("node:", s.nodeOn(m))
	out.nest("services:", services)
	return strings.Join(out, "\n") + "\n"
}

// peers has the keys with which a container finds all nodes. That of its own machine is on its network.
func (s spread) peers(own Machine, environment lines) (l lines) {
	var others []string
	for _, m := range s.Machines {
		if m != own {
			others = append(others, m.Name+":"+m.Address.String())
		}
	}
	l.addf("extra_hosts: %s", literalList(others))
	// The order of --hosts may change, which is no reason to restart anything.
	names := slices.Sorted(slices.Values(s.machineNames()))
	// A container knows only its own machine, which never changes. The nodes tell each other.
	common := lines{"PGQUORUM_PEERS: " + quote(strings.Join(names, ",")), "PGQUORUM_MACHINE: " + quote(own.Address.String())}
	l.nest("environment:", append(common, environment...))
	return l
}

func (s spread) gatewayOn(m Machine) lines {
	return s.peers(m, lines{gatewayNameVariable + ": " + quote("gateway-"+m.Name)})
}

func (s spread) nodeOn(m Machine) lines {
	environment := lines{"PGQUORUM_NODE: " + quote(m.Name), "PGQUORUM_DEPLOY_SCRIPT: " + literal(path.Join(s.Dir, DeployFile))}
	ports := lines{publish(m.Address, s.raftPort, s.raftPort)}
	if m.Witness {
		environment.addf("PGQUORUM_ROLE: witness")
	} else {
		environment.addf(`PGQUORUM_ADVERTISE_PORT: "%d"`, s.postgresPort())
		environment.addf(`PGQUORUM_TUNNEL: "on"`) // or the published port would open a database that had none
		// Each data node takes over the data on its machine's volume. If there is none, it leaves a guard: files that
		// keep a single server from creating an empty database there.
		environment = append(environment, s.adoption()...) // PGQUORUM_ADOPT_FROM
		ports = append(ports, publish(m.Address, s.postgresPort(), s.port))
	}
	if s.dataMachines() == 2 && s.settings[degradeVariable] == "" { // otherwise no commit would survive the loss of either
		environment.addf("%s: auto", degradeVariable)
	}
	var networks lines
	for _, name := range s.networkNames() {
		networks.addf("%s: {aliases: [%s]}", quote(name), quote(m.Name))
	}
	l := s.peers(m, environment)
	l.nest("networks:", networks)
	l.nest("ports:", ports)
	return l
}

func publish(address netip.Addr, port, inContainer int) string {
	return fmt.Sprintf(`- "%s:%d"`, netip.AddrPortFrom(address, uint16(port)), inContainer)
}

func (s spread) dataMachines() (count int) {
	for _, m := range s.Machines {
		if !m.Witness {
			count++
		}
	}
	return count
}

// explain says what the script will do, and how to go back.
func (s spread) explain() string {
	var l lines
	l.addf("Wrote %s/, from which the next command writes %s. Nothing changes until then.\n", s.Dir, s.Override)
	l = append(l, s.loadingNote()...)
	l.addf("It brings the project to each machine over ssh, and starts the database there:")
	for i, m := range s.Machines {
		l.addf("- %s on %s %s.", m.Name, m.Address, s.describe(m, i == 0))
	}
	l.addf("- %s keeps its names and ports on each machine with data, and leads to the primary.", s.Service)
	l.addf("- %s gets Docker's socket, to start the database after a reboot if the machine's address comes late, as from a VPN.", s.starterService())
	l.addf("\n  %s\n", s.deployCommand())
	l.addf("The machines must reach each other on the ports %d and %d.\n", s.raftPort, s.postgresPort())
	l = append(l, s.changedHabits()...)
	for _, note := range s.notes() {
		l.addf("%s\n", note)
	}
	l.addf("To check it:\n\n  docker compose exec %s pgquorum status\n", s.Service)
	l = append(l, s.pageNote()...)
	l.addf("To go back to a single server on %s, with the newest data:\n\n  %s\n", s.Machines[0].Address, s.leaveCommand())
	return strings.Join(l, "\n")
}

func (s spread) describe(m Machine, isFirst bool) string {
	switch {
	case m.Witness:
		return "is a witness, which votes and stores no data"
	case s.Spread: // an earlier init has already spread it over machines
		return "keeps its copy of the data, or clones one if it is new"
	case isFirst:
		return fmt.Sprintf(`serves the data in "%s", where it stays. Its clients lose their connections once`, s.server.data.Source)
	}
	return "clones it"
}

// notes are about what neither init nor the script can check.
func (s spread) notes() (l lines) {
	if s.disablesLabels() {
		l.addf(labelsNote)
	}
	isPublic := func(m Machine) bool {
		return !m.Address.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(m.Address) // which many VPNs use
	}
	if i := slices.IndexFunc(s.Machines, isPublic); i >= 0 {
		l.addf("WARNING: %s is a public address, and ufw does not apply to the ports that Docker publishes.\n"+
			"Close those two to all others in your provider's firewall, or give the addresses of a private network.", s.Machines[i].Address)
	}
	for _, m := range s.server.Mounts {
		if m != s.server.data && slices.Contains(s.project.Volumes, m.Source) {
			l.addf("The volume %s begins empty on the other machines. If Postgres needs its files, copy them there first.", m.Source)
		}
	}
	return l
}
