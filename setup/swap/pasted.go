// SPDX-License-Identifier: Apache-2.0

package swap

// A manager such as Portainer keeps one compose file and some variables, and no directory. So the plan of a node in place is written
// into that file. The program comes through a volume, which a second service, the provider, fills from its image.
//
// The provider keeps running. Managers take a stack with an exited container for a broken one, and their cleanups delete that
// container and then its image, which may be in no registry.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/setup/composefile"
	"github.com/pgquorum/pgquorum/setup/composetext"
)

const (
	// ProviderMount is where the provider has the volume.
	ProviderMount = "/pgquorum"
	// ProvidedProgram is where the database's container has the program.
	ProvidedProgram = shimDir + "/" + ProgramFile

	pastedVariable = "PGQUORUM_PASTED"
	backupVariable = "PGQUORUM_BACKUP"
	keyVariable    = "PGQUORUM_BACKUP_KEY"
	// pastedName is what messages call the file.
	pastedName = "standard input"
)

// ProvidedScript is the EntrypointScript of the provider's volume.
func ProvidedScript() string {
	return strings.ReplaceAll(EntrypointScript, programPath, ProvidedProgram)
}

// Paste is the user's choices for a pasted file. What it leaves out stays as the file has it.
type Paste struct {
	Service   string // empty: the one that looks like Postgres
	Checksums bool
	Backup    string // a value for PGQUORUM_BACKUP
	BackupDir string // on the host, and absolute; empty with a bucket
	Image     string // of the provider

	DefaultImage, Version string // of this program
}

// Printed is a pasted file with a node in place.
type Printed struct {
	Text, Explanation string
	// NeedsKey: there are backups now, and the file has had no key before. A new one would not read earlier backups.
	NeedsKey bool
}

// Print adds a node in place to the text of a compose file, or brings the one that it has up to date.
func Print(text string, shell composefile.Variables, choices Paste) (Printed, error) {
	t, err := findPasted(text, shell, choices.Service)
	if err != nil {
		return Printed{}, err
	}
	o := Options{Nodes: 1, InPlace: true, Checksums: choices.Checksums, Backups: choices.Backup != "", BackupDir: choices.BackupDir}
	o.DataDir = t.pastedDataDir()
	p := pastedFile{inPlace{Target: t, Options: o}, choices}
	if err := p.decide(); err != nil {
		return Printed{}, err
	}
	if err := p.checkEditable(); err != nil {
		return Printed{}, t.refuse(err)
	}
	merged, err := composetext.Merge(text, p.overlay())
	if err != nil {
		return Printed{}, fmt.Errorf("%s, %w", pastedName, err)
	}
	return Printed{Text: merged.Text, Explanation: p.explain(merged.Copies), NeedsKey: p.hasBackups() && !p.projectHasKey()}, nil
}

var errOtherFile = errors.New("init --print reads one file alone: put that file's content into it")

// findPasted is Find for a project whose other files only the manager has. Env files and Dockerfiles read as empty.
func findPasted(text string, shell composefile.Variables, service string) (t Target, err error) {
	read := func(name string) ([]byte, error) {
		switch {
		case name == pastedName:
			return []byte(text), nil
		case slices.Contains([]string{".yml", ".yaml"}, path.Ext(name)):
			return nil, fmt.Errorf("it needs %s, and %w", name, errOtherFile)
		}
		return nil, nil
	}
	t = Target{pasted: true, variables: shell, files: fileSet{read: read}}
	if t.project, err = composefile.Load(read, shell, []string{pastedName}); err != nil {
		return t, err
	}
	if err := t.chooseServer(service, read); err != nil {
		return t, err
	}
	t.Swapped, t.RunsInPlace = t.wasPrinted(), t.wasPrinted()
	err = t.server.Unreadable
	if !errors.Is(err, errOtherFile) {
		err = t.check()
	}
	if err != nil {
		return t, t.refuse(err)
	}
	t.server.data.Target = cmp.Or(t.server.data.Target, volumeRoot) // it is unknown, and the check of the settings needs one
	return t, nil
}

// pastedDataDir is PinnedDataDir, and also keeps the directory of 17 under a later tag. Nobody repeats init on a new host,
// where a restore would otherwise go to the image's anonymous volume.
func (t Target) pastedDataDir() string {
	s := t.server
	managerMayDiffer := len(s.EnvFiles) > 0 || s.Image.Raw != s.Image.Value // by a PGDATA, or by the version
	isKnown := s.image.repository != "" && s.image.major != 0 && s.Build == nil
	switch {
	case managerMayDiffer, s.namesDataDir():
		return ""
	case isKnown && (s.assumed == legacyDataDir || s.oldLayout):
		return legacyDataDir
	}
	return t.PinnedDataDir("")
}

func (t Target) wasPrinted() bool { return t.server.Environment()[pastedVariable].Value != "" }

// exceptUnknown leaves to the node what depends on the variables of a manager.
func (t Target) exceptUnknown(err error) error {
	if t.pasted && errors.Is(err, errUnknown) {
		return nil
	}
	return err
}

// pastedFile writes a node in place as an overlay for the user's text.
type pastedFile struct {
	inPlace
	choices Paste
}

// provider names that service, and its volume.
func (p pastedFile) provider() string { return p.stem() + "-pgquorum" }

// checkEditable refuses a file in which the additions would reach other services, or replace something of the user's.
func (p pastedFile) checkEditable() error {
	for _, name := range slices.Sorted(maps.Keys(p.project.Services)) {
		if slices.Contains(p.project.Services[name].Extended, p.Service) {
			return fmt.Errorf("%s extends it, and would get pgquorum too: move what they share to a top-level x- key with an anchor", name)
		}
	}
	for _, m := range p.server.Mounts {
		if config.Inside(m.Path(), shimDir) && m.Source != p.provider() {
			return fmt.Errorf("it mounts %s, where the volume with pgquorum belongs: mount that in /usr/local/bin", m.Path())
		}
	}
	if !p.Swapped && (p.project.Services[p.provider()] != nil || slices.Contains(p.project.Volumes, p.provider())) {
		return fmt.Errorf("pgquorum needs the name %s for a service and a volume, and the project has it: rename that", p.provider())
	}
	if p.needsWayOut() && p.server.HasPorts {
		return errors.New("it has only internal networks, so it needs another to reach the bucket, on which Docker would open its ports: remove ports")
	}
	return nil
}

func (p pastedFile) has(variable string) bool {
	environment := p.server.Environment()
	_, plain := environment[variable]
	_, inFile := environment[variable+"_FILE"]
	return plain || inFile
}

func (p pastedFile) hasBackups() bool {
	return p.Backups || (p.has(backupVariable) && !strings.EqualFold(p.server.Environment()[backupVariable].Value, "off"))
}

// projectHasKey also asks the other services, because a second database gets the same variable.
func (p pastedFile) projectHasKey() bool {
	for _, s := range p.project.Services {
		if _, has := s.Environment()[keyVariable]; has {
			return true
		}
	}
	return p.has(keyVariable)
}

// managersVariables are those that this run adds, and whose values the user gives to the manager.
func (p pastedFile) managersVariables() (names []string) {
	if p.hasBackups() {
		names = append(names, keyVariable)
	}
	if p.Backups && p.BackupDir == "" {
		names = append(names, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
	}
	return slices.DeleteFunc(names, p.has)
}

func (p pastedFile) fromVolume() (d delivery) {
	d.keys.nest("depends_on:", lines{quote(p.provider()) + ": {condition: service_healthy}"})
	d.environment.addf("%s: %s", pastedVariable, literal(p.choices.Version)) // so that an update recreates the container
	if p.Backups {
		d.environment.addf("%s: %s", backupVariable, literal(p.choices.Backup))
	}
	if p.Backups && !p.has("PGQUORUM_BACKUP_SCHEDULE") {
		d.environment.addf("PGQUORUM_BACKUP_SCHEDULE: change")
	}
	for _, name := range p.managersVariables() { // a missing one must not keep Compose from starting Postgres
		d.environment.addf(`%s: "${%[1]s:-}"`, name)
	}
	d.mounts.addf("- %s", quote(p.provider()+":"+shimDir+":ro"))
	return d
}

// providerImage keeps an image that the user has chosen. Ours follows the version.
func (p pastedFile) providerImage() string {
	earlier := p.project.Services[p.provider()]
	if p.choices.Image == "" && earlier != nil && parseImage(earlier.Image.Value).name != parseImage(p.choices.DefaultImage).name {
		return earlier.Image.Raw
	}
	return cmp.Or(p.choices.Image, p.choices.DefaultImage)
}

func (p pastedFile) isPublished() bool {
	return strings.Contains(p.providerImage(), "/") && !strings.HasPrefix(p.providerImage(), "localhost/")
}

// providerService has no network_mode, because managers add their own network to each service.
func (p pastedFile) providerService() (l lines) {
	policy := "never" // which also keeps docker compose pull from failing
	if p.isPublished() {
		policy = "missing"
	}
	l.addf("image: %s", quote(p.providerImage()))
	l.addf("pull_policy: %s", policy)
	l.addf("entrypoint: [pgquorum, provide]")
	l.addf(`user: "0:0"`)
	l.addf("restart: unless-stopped")
	l.addf("healthcheck: {test: [CMD, pgquorum, provide, --check], interval: 100ms, timeout: 5m}") // see scaffold.checkProvided
	l.nest("volumes:", lines{"- " + quote(p.provider()+":"+ProviderMount)})
	return l
}

func (p pastedFile) overlay() string {
	var out, services lines
	services.nest(quote(p.Service)+":", p.service(p.fromVolume()))
	services.addf("# It provides pgquorum to %s. To update that, give this file to init --print again.", p.Service)
	services.nest(quote(p.provider())+":", p.providerService())
	out.nest("services:", services)
	out.nest("volumes:", lines{quote(p.provider()) + ": {}"})
	if p.needsWayOut() {
		out.nest("networks:", lines{quote(p.wayOut()) + ": {}"})
	}
	return strings.Join(out, "\n") + "\n"
}

func (p pastedFile) explain(copies []string) string {
	var l lines
	l.addf("Paste the printed file into your manager, and deploy it. %s stays the same server, with its data where it is.", p.Service)
	if !p.Swapped {
		l.addf("Keep the old file: to go back, paste that.")
	}
	l.addf("")
	for _, note := range slices.Concat(p.riskNotes(), p.backupNotes(), p.serviceNotes()) {
		l.addf("%s\n", note)
	}
	if len(copies) > 0 {
		l.addf("These had their values from an anchor, and now have a copy: %s.\n", strings.Join(copies, ", "))
	}
	l.addf("To check it, run this in a terminal of %s:\n\n  pgquorum status --wait\n", p.Service)
	return strings.Join(l, "\n")
}

func (p pastedFile) riskNotes() (l lines) {
	if source := p.server.data.Source; source == "." || strings.HasPrefix(source, "./") {
		l.addf("WARNING: the data is in %s, within the manager's directory, with or without pgquorum. Dokploy deletes that at each deployment,\n"+
			"and so does Komodo with reclone. Under those, first move the data to a named volume or an absolute path.", source)
	}
	if !p.isPublished() {
		l.addf("The host needs the image %s, which is not pulled.", p.providerImage())
	}
	if p.disablesLabels() {
		l.addf(labelsNote)
	}
	return l
}

func (p pastedFile) backupNotes() (l lines) {
	if !p.hasBackups() {
		l.addf("There are no backups. For those, repeat init --print with --backup s3://BUCKET/PREFIX, or with an absolute path of the host.")
	}
	if names := p.managersVariables(); len(names) > 0 {
		l.addf("Before you deploy, set these variables in the manager: %s.\n"+
			"Without the key, Postgres runs, and no backups are taken. Coolify hands every variable to every service, so also to your application.", strings.Join(names, ", "))
	}
	if p.BackupDir != "" {
		l.addf("Let the user who runs Postgres write to %s. Its UID is usually 999, and 70 on Alpine.", p.BackupDir)
	}
	return l
}
