// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/adopted"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/perimeter"
)

// The nodes need the network and TLS for each other, so a cluster turns both on. A single server may have had neither, and its
// pg_hba.conf then admits more clients than it ever did: a trust rule comes within reach, hostssl rules begin to match, and
// hostnossl rules stop rejecting. So the adoption records what that server lacked, and the generated pg_hba.conf makes up for
// it until the user sets listen_addresses or ssl (PROTOCOL 9.3.j). The user's files stay as they are, for a departure.

// access returns what the single server has lacked. The error, with the way out, is for a restriction that only its command line
// had: the files then say the opposite, and the user could not lift it by a setting.
func (a Adoption) access() (adopted.Lacks, error) {
	options, err := adopted.CommandLine(a.dir)
	if err != nil {
		return adopted.Lacks{}, err
	}
	old := maps.Clone(a.user)
	for _, o := range options {
		old[o.Name] = o.Value
	}
	for _, s := range a.m.Args.Settings { // the user has decided since
		old[s.Name] = s.Value
	}
	// Some images keep the configuration elsewhere, and their data comes without it.
	isKnown := fsinfo.HasEntry(cmp.Or(a.m.Args.ConfigFile, filepath.Join(a.dir, string(cluster.FileConf))))
	lacks := adopted.Lacks{Network: isKnown && !listensOnNetwork(old), TLS: isKnown && !guc.On(old["ssl"]) && a.rulesDependOnTLS()}
	const text = "its server had %s = %s on its command line, which this node lacks: " +
		"remove %[1]s from its files to admit the same clients, or start every node with -c %[1]s=%[3]s to admit more"
	switch {
	case lacks.Network && listensOnNetwork(a.user):
		return lacks, fmt.Errorf(text, "listen_addresses", conf.Quote(old["listen_addresses"]), "'*'")
	case lacks.TLS && guc.On(a.user["ssl"]):
		return lacks, fmt.Errorf(text, "ssl", conf.Quote(old["ssl"]), "on")
	case !lacks.Network && listensOnSome(old) && old["listen_addresses"] != a.user["listen_addresses"]:
		// A node has other addresses, and no rule can tell at which of them a client has arrived.
		return lacks, fmt.Errorf("its server listened only on %s, by its command line, and the cluster would listen on all addresses: "+
			"restrict the clients in pg_hba.conf, and start every node with -c listen_addresses='*'", conf.Quote(old["listen_addresses"]))
	}
	return lacks, nil
}

// rulesDependOnTLS reports whether the server has a hostssl or hostnossl rule. If it has none, those that the user adds later
// are meant for the cluster's TLS.
func (a Adoption) rulesDependOnTLS() bool {
	path := a.rulePath(cluster.FileHBA)
	text, _ := os.ReadFile(path) // no file, no rules
	return countTLSRules((&confsync.Files{Source: conf.Disk{}}).FlatRules(path, string(text))) > 0
}

func listensOnNetwork(settings map[string]string) bool {
	_, set := settings["listen_addresses"]
	return set && !conf.OnlyLoopback(settings) // the default is localhost
}

// listensOnSome reports whether a server has chosen among its network addresses.
func listensOnSome(settings map[string]string) bool {
	isWildcard := func(host string) bool {
		return slices.Contains([]string{"*", "0.0.0.0", "::"}, strings.Trim(host, "\t \""))
	}
	return listensOnNetwork(settings) && !slices.ContainsFunc(strings.Split(settings["listen_addresses"], ","), isWildcard)
}

// recordedLacks reads the record of a data directory.
type recordedLacks struct{ last atomic.Pointer[adopted.Lacks] }

// read returns the last answer if the record cannot be read, because a lack of file descriptors must admit nobody.
func (r *recordedLacks) read(dataDir string) adopted.Lacks {
	record, err := adopted.Read(dataDir)
	if last := r.last.Load(); err != nil && last != nil {
		return *last
	}
	r.last.Store(&record.Lacks)
	return record.Lacks
}

// oldAccess is what the adopted server lacked, and the user has not asked for since.
type oldAccess adopted.Lacks

func (m *Manager) oldAccess() oldAccess {
	lacks := m.lacks.read(m.DataDir)
	if lacks == (adopted.Lacks{}) || m.InPlace != nil { // which turns on neither
		return oldAccess{}
	}
	// As on a single server, a port that is open stays so until the next start, whatever happens to the files.
	user := m.UserSettings()
	wantsNetwork := listensOnNetwork(user) || listensOnNetwork(m.UserSettingsAtStart())
	return oldAccess{Network: lacks.Network && !wantsNetwork, TLS: lacks.TLS && !guc.On(user["ssl"])}
}

// AccessNotes says which clients are kept out because the adopted server refused them, and how to admit them.
func (m *Manager) AccessNotes() (notes []string) {
	access := m.oldAccess()
	if access.Network {
		notes = append(notes, "clients from the network are rejected, because the adopted server listened only on localhost: "+
			"to admit them, review pg_hba.conf, and start every node with -c listen_addresses='*'")
	}
	if access.TLS {
		notes = append(notes, "hostssl rules are ignored and hostnossl counts as host, because the adopted server had no TLS: "+
			"to apply them as written, run pgquorum config set ssl=on")
	}
	return notes
}

// rejections are the rules that follow the cluster's own, and precede the user's.
func (o oldAccess) rejections() string {
	if !o.Network {
		return ""
	}
	var b strings.Builder
	for _, network := range perimeter.AllButLoopback() {
		b.WriteString("host all,replication all " + network.String() + " reject\n")
	}
	return b.String()
}

// userRules returns the user's rules as Postgres is to get them, and the text of which they are a copy line by line. That is the
// file itself, unless a rule that has to change is in another: then it is flat, the file with its includes in their places.
func (o oldAccess) userRules(file, flat string) (rules, source string) {
	if !o.TLS {
		return file, file
	}
	rules, changed := withoutTLS(file)
	if changed == countTLSRules(flat) {
		return rules, file
	}
	source = strings.Join(cluster.ConfigRules(flat), "\n") + "\n"
	rules, _ = withoutTLS(source)
	return rules, source
}

// withoutTLS makes the rules treat every client as one without TLS, and counts those that it changes.
func withoutTLS(text string) (rules string, changed int) {
	var b strings.Builder
	continued := false
	for line := range strings.Lines(text) {
		kind, rest := cutConnectionType(line)
		switch {
		case continued: // a backslash continues a comment too
		case kind == "hostssl":
			line, changed = "# left out until ssl is set: "+line, changed+1
		case kind == "hostnossl":
			line, changed = "host"+rest, changed+1
		}
		continued = strings.HasSuffix(strings.TrimRight(line, "\r\n"), `\`)
		b.WriteString(line)
	}
	return b.String(), changed
}

func countTLSRules(flat string) int {
	_, count := withoutTLS(strings.Join(cluster.ConfigRules(flat), "\n"))
	return count
}

// cutConnectionType splits off the first field of a line, in which quotes mean nothing.
func cutConnectionType(line string) (kind, rest string) {
	line = strings.TrimLeft(line, " \t\r,")
	end := strings.IndexAny(line, " \t\r")
	if end < 0 {
		return "", line
	}
	return strings.ReplaceAll(line[:end], `"`, ""), line[end:]
}
