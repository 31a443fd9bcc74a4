// SPDX-License-Identifier: Apache-2.0

package scaffold

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

// notInherited are the variables that describe one machine, or how its data began.
var notInherited = []string{
	"PGQUORUM_NODE", "PGQUORUM_GATEWAY_NAME", "PGQUORUM_MACHINE", "PGQUORUM_ROLE", "PGQUORUM_PRIORITY", "PGQUORUM_ADVERTISE", "PGQUORUM_LISTEN", "PGQUORUM_ADOPT", "PGQUORUM_ADOPT_FROM", "PGQUORUM_RESTORE",
}

func parseJoin(args command.Args) ([]host, error) {
	for _, p := range []command.Param{command.Hosts, command.BackupTo, command.Image, command.Project} {
		if args.Given(p) {
			return nil, fmt.Errorf("--join copies the settings of this directory: leave out --%s", p.FlagName())
		}
	}
	hosts, err := parseHosts(strings.Join(args.List(command.Join), ","))
	if err != nil {
		return nil, fmt.Errorf("--join: %w", err)
	}
	if len(hosts) != 1 {
		return nil, errors.New("--join takes one machine, as in pg4=10.0.0.4")
	}
	return hosts, nil
}

// machine is the directory of an existing machine, which an operator may have edited.
type machine struct {
	compose, env string
	hosts        []host
	secrets      map[string]string
	others       []string // further entries, which are not copied
}

// join writes the directory of the project's only host. The existing compose file and .env stay as they are, or Compose would restart their node.
func (p project) join(root *os.Root, stdout io.Writer) error {
	h := p.hosts[0]
	model := modelDirectory(root.FS())
	dir, err := fs.Sub(root.FS(), model)
	if err != nil {
		return err
	}
	m, err := readMachine(dir)
	if err != nil {
		return fmt.Errorf("%w. Run init --join beside the deploy script, or in the directory of a machine that init --hosts has set up", err)
	}
	if _, err := root.Lstat(string(h.name)); err == nil {
		return fmt.Errorf("%s exists, and init never overwrites: move it away", h.name)
	}
	files, err := m.filesFor(h, p.witness)
	if err == nil {
		err = write(root, files, nil)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was written", err)
	}
	p.printJoinSteps(m, model, stdout)
	return nil
}

// modelDirectory is the one whose settings a new machine gets: the first beside the deploy script, or else dir itself.
func modelDirectory(dir fs.FS) string {
	_, noScript := fs.Stat(dir, deployFile)
	_, noProject := fs.Stat(dir, composeFile)
	found, _ := fs.Glob(dir, "*/"+composeFile) // the pattern is valid
	if besideScript := noScript == nil && noProject != nil; besideScript && len(found) > 0 {
		return path.Dir(found[0])
	}
	return "."
}

func (p project) printJoinSteps(m machine, model string, stdout io.Writer) {
	h, role := p.hosts[0], "a data node"
	if p.witness {
		role = "a witness"
	}
	runtime, up := p.runtime()
	needs, start := runtime+" and the cluster's image", h.startCommand(up)
	admit := fmt.Sprintf("%s compose exec -T pg pgquorum member add %s", strings.ToLower(runtime), h.name)
	if model != "." {
		needs, start = runtime, "  ./"+deployFile+"\n"
		admit = fmt.Sprintf("ssh %s 'cd %s && %s'", m.addressOf(model), model, admit)
	}
	fmt.Fprintf(stdout, "Wrote the directory %s, for %s. Its machine needs %s.\n", h.name, role, needs)
	if len(m.others) > 0 {
		fmt.Fprintf(stdout, "Add what it needs of these, which were not copied: %s.\n", strings.Join(m.others, ", "))
	}
	fmt.Fprint(stdout, "Then start it:\n\n")
	if !slices.ContainsFunc(m.hosts, func(o host) bool { return o.name == h.name }) {
		fmt.Fprintf(stdout, "  %s\n", admit)
	}
	fmt.Fprint(stdout, start, aboveNote)
}

// addressOf returns the name itself for a node that DNS resolves.
func (m machine) addressOf(name string) string {
	for _, h := range m.hosts {
		if string(h.name) == name && h.addr.IsValid() {
			return h.addr.String()
		}
	}
	return name
}

func readMachine(dir fs.FS) (m machine, err error) {
	if m.compose, err = readText(dir, composeFile); err != nil {
		return m, err
	}
	if m.hosts, err = hostsIn(m.compose); err != nil {
		return m, fmt.Errorf("%s: %w", composeFile, err)
	}
	if m.env, err = readText(dir, envFile); err != nil {
		return m, err
	}
	m.secrets = map[string]string{}
	more, _ := fs.Glob(dir, secretsDir+"/*") // the pattern is valid
	for _, name := range slices.Concat(secretNames, more) {
		file := path.Join(secretsDir, path.Base(name))
		text, err := fs.ReadFile(dir, file)
		if err != nil {
			return m, err
		}
		m.secrets[file] = string(text)
	}
	entries, err := fs.ReadDir(dir, ".")
	for _, e := range entries {
		_, noProject := fs.Stat(dir, path.Join(e.Name(), composeFile))
		if e.Name() != composeFile && e.Name()[0] != '.' && noProject != nil {
			m.others = append(m.others, e.Name())
		}
	}
	return m, err
}

func readText(dir fs.FS, name string) (string, error) {
	text, err := fs.ReadFile(dir, name)
	return strings.ReplaceAll(textfile.Decode(text), "\r\n", "\n"), err
}

// hostsIn reads the hosts of a compose file. One that DNS resolves may have no address.
func hostsIn(compose string) (hosts []host, err error) {
	lines := regexp.MustCompile(hostLines).FindStringSubmatch(compose)
	if lines == nil {
		return nil, errors.New("it lacks the lines x-nodes and x-addresses")
	}
	names, _, _ := strings.Cut(strings.ToLower(lines[1]), "#")
	for name := range strings.SplitSeq(names, ",") {
		h := host{name: cluster.NodeName(unquote(name))}
		if !h.name.Valid() {
			return nil, fmt.Errorf("%q in x-nodes is not the plain name of a node", h.name)
		}
		for entry := range strings.SplitSeq(strings.ToLower(lines[2]), ",") {
			if rest, found := strings.CutPrefix(unquote(entry), string(h.name)); found && strings.IndexAny(rest, ":=") == 0 {
				err = errors.Join(err, h.addr.UnmarshalText([]byte(rest[1:])))
			}
		}
		hosts = append(hosts, h)
	}
	return hosts, err
}

func (m machine) filesFor(h host, witness bool) (files []file, err error) {
	env, self := inheritedEnv(m.env)
	hosts := slices.Clone(m.hosts)
	switch i := slices.IndexFunc(hosts, func(o host) bool { return o.name == h.name }); {
	case h.name != self && slices.Contains(hosts, host{self, h.addr}): // other addresses in the file may be outdated
		return nil, fmt.Errorf("%s is the address of this machine, %s: give that of the new one", h.addr, self)
	case i >= 0:
		hosts[i] = h
	case len(hosts) >= cluster.MaxNodes:
		return nil, fmt.Errorf("a cluster has at most %d nodes: delete those that were removed from x-nodes in %s", cluster.MaxNodes, composeFile)
	default:
		hosts = append(hosts, h)
	}
	// The role comes from .env, also where it was written into the file, or where that passes on only the variables that it lists.
	compose := regexp.MustCompile(`(?m)^ +PGQUORUM_ROLE:.*\n`).ReplaceAllString(withHosts(m.compose, hosts), "")
	compose = regexp.MustCompile(`(?m)^( +)PGQUORUM_NODE:.*\n`).ReplaceAllString(compose, "${1}PGQUORUM_NODE: $${PGQUORUM_NODE:-}\n${1}PGQUORUM_ROLE: $${PGQUORUM_ROLE:-}\n")
	for _, name := range slices.Sorted(maps.Keys(m.secrets)) {
		files = append(files, file{path: path.Join(string(h.name), name), text: m.secrets[name], mode: 0o600})
	}
	return append(files, projectFiles(string(h.name), env+ownVariables(h.name, witness), compose)...), nil
}

// inheritedEnv returns the part of a machine's .env that suits all machines, and the name of its node.
func inheritedEnv(env string) (shared string, node cluster.NodeName) {
	for line := range strings.Lines(env) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		if name = strings.TrimSpace(name); name == "PGQUORUM_NODE" {
			node = cluster.NameOf(unquote(value))
		}
		if name != ownHeading && !slices.Contains(notInherited, name) {
			shared += strings.TrimSuffix(line, "\n") + "\n"
		}
	}
	return shared, node
}
