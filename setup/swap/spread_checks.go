// SPDX-License-Identifier: Apache-2.0

package swap

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/setup/composefile"
)

// check refuses what works on one machine, but would fail or be open to others on several.
func (s spread) check() error {
	if s.borrowsNetwork() {
		return fmt.Errorf("it has network_mode %q, but its gateway needs a network of its own to find the other machines: use networks and ports instead",
			s.server.NetworkMode)
	}
	return cmp.Or(s.checkTrust(), s.checkPorts(), s.checkBackups())
}

const trustRemedy = "Give each role a password, and your application too. Then put scram-sha-256 in the place of trust in pg_hba.conf, and reload it"

// checkTrust looks at the project's files. The deploy script asks the server, whose rules are usually on its volume.
func (s spread) checkTrust() error {
	const variable = "POSTGRES_HOST_AUTH_METHOD"
	if strings.EqualFold(strings.TrimSpace(s.settings[variable]), "trust") {
		return fmt.Errorf("it has %s=trust, so whoever reaches a machine would be a superuser.\n%s. Remove that variable last", variable, trustRemedy)
	}
	file := s.mountedRules()
	if file == "" {
		return nil
	}
	rules := conf.ReadHBA(projectFiles{s.files.read}, file)
	if i := slices.IndexFunc(rules, conf.HBARule.TrustsNetwork); i >= 0 {
		return fmt.Errorf("%s has the rule %q, but clients will now come from other machines.\n%s", file, rules[i], trustRemedy)
	}
	return nil
}

// mountedRules returns where the host has the hba_file of the service's command, or "".
func (s spread) mountedRules() (file string) {
	for _, o := range guc.Options(s.server.Command) {
		m := s.server.mountOf(o.Value)
		if o.Name == "hba_file" && s.isHostPath(m.Source) {
			file = path.Join(m.Source, strings.TrimPrefix(path.Clean(o.Value), m.Path()))
		}
	}
	return file
}

// projectFiles are a source of rules. What they leave out, the deploy script finds.
type projectFiles struct{ read composefile.ReadFile }

func (p projectFiles) ReadFile(name string) ([]byte, error) { return p.read(name) }
func (p projectFiles) List(string) ([]string, error)        { return nil, errors.ErrUnsupported }

func (s spread) checkPorts() error {
	for _, name := range slices.Sorted(maps.Keys(s.project.Services)) {
		for _, ports := range s.project.Services[name].Published {
			collides := func(m Machine) bool {
				return ports.Take(m.Address, s.raftPort) || ports.Take(m.Address, s.postgresPort())
			}
			if slices.ContainsFunc(s.Machines, collides) {
				return fmt.Errorf("its nodes need the ports %d and %d, and %s publishes one of them: move that, or put the first of two free ones into %s, as in %s=17432",
					s.raftPort, s.postgresPort(), name, path.Join(s.Dir, SettingsFile), raftPortVariable)
			}
		}
	}
	return nil
}

// checkBackups refuses a place of which each machine would have its own. The deploy script tries other directories.
func (s spread) checkBackups() error {
	if s.BackupDir != "" && !path.IsAbs(s.BackupDir) {
		return fmt.Errorf("its backups are in %s, which the other machines cannot reach.\n"+
			"Add --backup s3://BUCKET/PREFIX. Or mount a network share on each, copy the contents of %[1]s there, and add --backup /PATH/OF/IT", s.BackupDir)
	}
	address, err := url.Parse(cmp.Or(s.BackupAddress, s.settings["PGQUORUM_BACKUP"]))
	if err != nil || !s.Backups {
		return nil //nolint:nilerr // a node reports a bad address
	}
	endpoint := address.Query().Get("endpoint")
	if !strings.Contains(endpoint, "://") {
		endpoint = "//" + endpoint
	}
	server, err := url.Parse(endpoint)
	if err != nil {
		return nil //nolint:nilerr // likewise
	}
	for _, service := range s.project.Services {
		if slices.Contains(hostNames(service), server.Hostname()) {
			return fmt.Errorf("its backups go to the service %s, of which each machine would have its own: add --backup with a bucket that all of them reach", service.Name)
		}
	}
	return nil
}
