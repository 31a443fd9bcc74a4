// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// The files in a Target's Dir.
const (
	Dockerfile       = "Dockerfile"
	ProgramFile      = "pgquorum"
	ScriptFile       = "docker-entrypoint.sh" // only for a node in place
	SecretFile       = "pgquorum_secret"
	GatewayKeyFile   = "pgquorum_gateway_key"
	SettingsFile     = "settings.env"
	ReadmeFile       = "README.md"
	BackupFile       = "backup.env"
	OptionsFile      = "init.json"
	GitIgnoreFile    = ".gitignore"
	DockerIgnoreFile = ".dockerignore"
)

// BackupMount is where containers have a backup directory of the host. Many users have their dumps at /backup.
const BackupMount = "/pgquorum-backup"

// Target is a Postgres service of a Compose project that can be swapped.
type Target struct {
	Service     string
	Dir         string // for all files but the override
	Override    string
	Swapped     bool // an earlier init has written the override
	RunsInPlace bool // and that is one of a node in place
	Spread      bool // or one for several machines

	pasted bool // the project is one file for a manager, and gets no override

	project   composefile.Project
	variables composefile.Variables // with which Compose expands the files
	files     fileSet
	envFiles  []string // in the place of .env
	sources   []string // the files that Compose reads to load the user's project
	loaded    bool     // Compose loads the override without being told
	server    server

	// Only for nodes behind a gateway.
	network *composefile.Service // whose networks the nodes join
	port    int
	apiPort int // zero: off
}

// Options are the user's choices. They are stored, so that a later init need not repeat them.
type Options struct {
	Nodes int `json:"nodes"`
	// InPlace is the shape on one host, which Machines suspend. A swap of release 0.4.0 lacks it, also with one node.
	InPlace bool `json:"in_place,omitempty"`
	// DataDir is the PGDATA of a node in place. Empty: the container has its own.
	DataDir   string `json:"data_dir,omitempty"`
	Checksums bool   `json:"checksums,omitempty"`
	Backups   bool   `json:"backups,omitempty"`
	BackupDir string `json:"backup_dir,omitempty"` // on the host; empty with a bucket
	// BackupAddress is that of this run's --backup. Earlier ones are in the BackupFile.
	BackupAddress string `json:"-"`
	PagePort      int    `json:"page_port,omitempty"` // of the first node's status page, if release 0.4.0 has chosen one
	Build         bool   `json:"build,omitempty"`     // the host cannot run a mounted program
	// Clones and a node's name are its directory on the host. Empty: it has a volume.
	Clones   string   `json:"clones,omitempty"`
	EnvFiles []string `json:"env_files,omitempty"` // the --env-file of docker compose
	// RestoreOrder is the name of a file in RestoreDir. Empty: no restore was pending at the last init.
	RestoreOrder string `json:"restore_order,omitempty"`
	// Machines have one node each, in the place of Nodes on this one.
	Machines []Machine `json:"machines,omitempty"`
	// ID lasts as long as the override. It keeps a new swap from reusing the image and containers of an earlier one.
	ID string `json:"id"`
}

// PlansInPlace reports whether the plan is one of a node in place.
func (o Options) PlansInPlace() bool { return o.InPlace && !o.spreads() }

// Plan is the text of the files that depend on the project, and what to tell the user.
type Plan struct {
	Override, Explanation string
	Settings              string // the variables that nodes behind a gateway need

	Dockerfile  string   // empty: the program is mounted
	ProgramFile string   // in the Target's Dir
	NodeDirs    []string // for data, from the project's directory

	// With Machines, the override is for the deploy script to put in place, together with one of these.
	MachineFiles map[string]string // by their paths in the Target's Dir
	Manifest     string
}

// Find reads a project, and refuses it if its Postgres service cannot be swapped. The service's name may be empty.
func Find(read composefile.ReadFile, shell composefile.Variables, from []string, service string) (t Target, err error) {
	read = composefile.Decoding(read)
	readSource := func(name string) ([]byte, error) {
		text, err := read(name)
		if err == nil {
			t.sources = append(t.sources, name)
		}
		return text, err
	}
	variables, err := composefile.ReadVariables(readSource, shell)
	if err != nil {
		return t, err
	}
	t.variables, t.files, t.envFiles = variables, findFiles(read, variables, from), shell.EnvFiles()
	if t.project, err = composefile.Load(readSource, variables, t.files.users()); err != nil {
		return t, err
	}
	if err := t.chooseServer(service, read); err != nil {
		return t, err
	}
	if t.wasPrinted() {
		return t, t.refuse(errors.New("init --print has added pgquorum to it: give --from the file without those lines, and pass the backups' key with docker run -e " + keyVariable))
	}
	t.Override, t.loaded = t.files.override(t.Service)
	t.Swapped = t.files.inForce(t.Override)
	t.RunsInPlace = t.files.mentions(t.Override, inPlaceVariable)
	t.Spread = t.files.mentions(t.Override, path.Join(t.Dir, MachineFile))
	if err := t.check(); err != nil {
		return t, t.refuse(err)
	}
	return t, cmp.Or(t.files.checkReplaceable(t.Override, t.Service), t.files.checkReplaceable(path.Join(t.Dir, Dockerfile), t.Service))
}

func (t *Target) chooseServer(service string, read composefile.ReadFile) (err error) {
	if t.server, err = findServer(t.project, service, read); err != nil {
		return err
	}
	t.Service, t.Dir, t.server.managed = t.server.Name, "pgquorum-"+t.server.Name, t.pasted
	return nil
}

func (t Target) refuse(err error) error {
	return fmt.Errorf("service %q: %w", t.Service, refusal{err, t.withOptions(err.Error())})
}

// check refuses what fits no shape.
func (t *Target) check() error {
	if name := cluster.NodeName(t.nodes(1)[0]); !name.Valid() {
		return fmt.Errorf("%q cannot be the name of its node: give it a name of up to 60 letters, digits and dashes", name)
	}
	if err := t.exceptUnknown(t.server.checkContainer()); err != nil {
		return err
	}
	return t.exceptUnknown(t.server.locateData(t.Swapped))
}

// checkBehindGateway refuses what only a node in place can keep.
func (t *Target) checkBehindGateway() (err error) {
	if err := t.server.checkCopyable(); err != nil {
		return err
	}
	if t.network, err = networkOwner(t.project, t.server.Service); err != nil {
		return err
	}
	if err := t.server.checkPaths(); err != nil {
		return err
	}
	const anySecret = "8c1f5e0a7b3d9246c8e1f0a5b7d39c2e"
	cfg, err := t.server.parseAsNode("PGQUORUM_PEERS=node", "PGQUORUM_SECRET="+anySecret)
	if err != nil {
		return err
	}
	t.port, t.apiPort = cfg.ServerPort(), cfg.APIPort
	return nil
}

// Unprivileged reports whether the service may start without the right to read another user's files.
func (t Target) Unprivileged() bool {
	return t.server.User != "" || len(t.server.DroppedCapabilities) > 0
}

// stem is the service's name as a host name. All new names begin with it.
func (t Target) stem() string {
	return strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(t.Service))
}

// nodeName names a node by its number, from 1.
func (t Target) nodeName(number int) string {
	prefix := t.stem()
	if strings.TrimRight(prefix, "0123456789") != prefix {
		prefix += "-"
	}
	return prefix + strconv.Itoa(number)
}

func (t Target) nodes(count int) (names []string) {
	for i := range count {
		names = append(names, t.nodeName(i+1))
	}
	return names
}

// Plan decides the files. The program is part of a built image's tag, because `up` builds only an image that is missing.
func (t Target) Plan(o Options, program string) (Plan, error) {
	if o.PlansInPlace() {
		tag := checksum(o.ID, t.server.Image.Value, inPlaceDockerfile, EntrypointScript, program)
		return inPlace{Target: t, Options: o, names: []string{t.Service}, tag: tag, programSum: checksum(program)}.plan()
	}
	if err := t.checkBehindGateway(); err != nil {
		return Plan{}, t.refuse(err)
	}
	dockerfile := t.server.dockerfile()
	v := override{Target: t, Options: o, names: t.nodes(o.Nodes), tag: checksum(o.ID, t.server.Image.Value, dockerfile, program), programSum: checksum(program)}
	if v.spreads() {
		v.names = []string{v.nodeService()} // on several machines, each has one node, under the same service name
	}
	if err := v.checkNames(); err != nil {
		return Plan{}, err
	}
	var err error
	if v.addresses, err = nodeAddresses(t.project, t.network, len(v.names)); err != nil {
		return Plan{}, err
	}
	plan := Plan{
		Override: signed(t.Service, t.withOptions(v.text())), ProgramFile: v.programFile(), NodeDirs: v.projectDirs(),
		Settings: "# The names by which clients may verify the server's certificate.\nPGQUORUM_CERT_NAMES=" + strings.Join(certNames(t.server.Service), ",") + "\n",
	}
	if v.builds() { // the program goes into an image, and is not mounted
		plan.Dockerfile = signed(t.Service, dockerfile)
	}
	if v.spreads() {
		return spread{override: v}.complete(plan)
	}
	plan.Explanation = t.withOptions(v.explain())
	return plan, nil
}

// certNames leaves out the names that Docker takes, and a certificate does not.
func certNames(s *composefile.Service) []string {
	return slices.DeleteFunc(hostNames(s), func(name string) bool { return !config.IsCertName(name) })
}

// hostNames returns the names by which other containers find a service.
func hostNames(s *composefile.Service) []string {
	names := []string{s.Name, s.ContainerName, s.Hostname}
	for attachment := range maps.Values(s.Networks) {
		names = append(names, attachment.Aliases...)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" || composefile.Unset(name) != "" })
}
