// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
)

// hba_file and ident_file stay as the user wrote them. A file that they have named in the data directory is found there
// wherever the directory goes: by adoption (a cluster takes over a single server's data), clone, restore or upgrade
// (PROTOCOL 9.3.h). For that, a record in the data directory (package adopted) maps each such value, or location, to
// the file's name in the directory.

// locationOf is the setting that names a file of rules.
var locationOf = map[cluster.ConfigFile]string{cluster.FileHBA: "hba_file", cluster.FileIdent: "ident_file"}

// ruleLocation returns what the command line or the settings say of where a file of rules is, or "".
func ruleLocation(file cluster.ConfigFile, args conf.Args, user func() map[string]string) string {
	argument := args.HBAFile
	if file == cluster.FileIdent {
		argument = args.IdentFile
	}
	if argument != "" {
		return argument
	}
	return user()[locationOf[file]]
}

// rulePath is the path of the user's pg_hba.conf or pg_ident.conf.
func (m *Manager) rulePath(file cluster.ConfigFile, user func() map[string]string) string {
	location := ruleLocation(file, m.Args, user)
	if location == "" {
		return m.defaultRulePath(file)
	}
	if name, inData := adopted.Load(m.DataDir).RuleFile(location); inData && m.InPlace == nil {
		return m.dataFile(name)
	}
	return location
}

// nameIn returns the name of a file relative to a directory that has it. Like Postgres, it takes a relative path for
// one in the working directory.
func nameIn(dir, path string) (name string, inside bool) {
	path, _ = filepath.Abs(path) // without a working directory it is inside none
	name, err := filepath.Rel(dir, path)
	return name, err == nil && filepath.IsLocal(name)
}

// recordRuleFiles notes the files of rules that the settings name in the data directory, where it is now.
func (m *Manager) recordRuleFiles() error {
	if m.InPlace != nil { // the directory stays where it is
		return nil
	}
	return adopted.Update(m.DataDir, func(r *adopted.Record) {
		for _, file := range ruleFiles {
			location := ruleLocation(file, m.Args, m.UserSettings)
			_, known := r.RuleFile(location)
			if name, inside := nameIn(m.DataDir, location); inside && location != "" && !known {
				r.RuleFiles[location] = name
			}
		}
	})
}

// lastGoodLocations stands in for a postgresql.conf that cannot be read, as with a missing include. Otherwise the data
// directory's pg_hba.conf would take the place of the rules that it names.
func (m *Manager) lastGoodLocations(dir string) map[string]string {
	var good confsync.Settings
	readJSON(filepath.Join(dir, confsync.GoodSettingsFile), &good)
	locations := map[string]string{}
	for _, name := range locationOf {
		if value := good.Conf[cluster.FileConf.Key(name)]; value != "" {
			locations[name] = confsync.FromText(value)
		}
	}
	return locations
}
