// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fswatch"
	"github.com/pgquorum/pgquorum/pgctl/server/gate"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/confsync"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Postgres ignores an invalid pg_hba.conf at a reload, and does not start with one. pgquorum's own rules are in the
// same generated file, so one mistake of the user's would also keep it from admitting a standby, or from opening the
// gate, which is to let clients in after a promotion. Rules that Postgres does not load are therefore replaced by the
// last good ones, and if those fail too, by none (PROTOCOL 21.6.b). The same goes for pg_ident.conf.
//
// Rules become the last good ones once they are proved: Postgres finds no error in them, and takes a login. They are
// stored and compared in flat form, with all included files in their places.

var ruleFiles = []cluster.ConfigFile{cluster.FileHBA, cluster.FileIdent}

// ruleVersion is the user's pg_hba.conf or pg_ident.conf as it is now, and what Postgres gets for it.
type ruleVersion struct {
	file       cluster.ConfigFile
	path       string
	flat       string // with the files that it names in their places
	unreadable error

	judged bool       // use and why are settled for this very text
	use    fileChoice // the user's file, the last good one, or none
	why    string     // for the status, unless the user's file is used

	given, inForce string // the text for Postgres, and the same in flat form
}

// rules reads the user's file, and chooses the text for Postgres. A text without a verdict gets its chance.
func (g lastGood) rules(file cluster.ConfigFile, user func() map[string]string) ruleVersion {
	r := ruleVersion{file: file, path: g.m.userFileFrom(string(file), user)}
	text, err := g.m.ruleSource.ReadFile(r.path)
	if file == cluster.FileHBA || !os.IsNotExist(err) { // a server needs no pg_ident.conf
		r.unreadable = err
	}
	r.flat = g.m.flatRules(g.m.ruleSource, r.path, string(text))
	// A verdict is what an earlier attempt has shown about this very text. The choices of use are ordered: the user's
	// file, the last good one, none.
	if v, known := g.verdict(file); known && v.text == r.flat {
		r.judged, r.use, r.why = true, v.use, v.why
	}
	if r.unreadable != nil {
		r.judged, r.use = true, max(r.use, useLastGood)
		r.why = fmt.Sprintf("%s cannot be read, and no node can clone this data directory%s (%v). Put the file back. If it only has the wrong owner, as after docker cp, restart this container",
			file, lastGoodRulesApply, err)
	}
	switch r.use {
	case useFile:
		r.given, r.inForce = string(text), r.flat
		// Postgres reads the included files itself, and so not through a renewed mount.
		if r.flat != r.given && r.flat != g.m.flatRules(conf.Disk{}, r.path, r.given) {
			r.given = r.flat
		}
	case useLastGood:
		r.given = g.goodRules(file)
		r.inForce = r.given
	case useNothing:
	}
	return r
}

func (m *Manager) flatRules(source conf.Source, path, text string) string {
	files := confsync.Files{Source: source, NoRuleIncludes: !pgmajors.RuleIncludes.In(m.server.Major())}
	return files.FlatRules(path, text)
}

const lastGoodRulesApply = ". The last valid rules apply, if there were any"

func (g lastGood) goodRules(file cluster.ConfigFile) string {
	text, _ := os.ReadFile(g.path(file)) // without any, only the cluster's roles can connect
	return string(text)
}

// rejection is the verdict that Postgres cannot load a file.
func (r ruleVersion) rejection(use fileChoice, cause string) fileVerdict {
	// Postgres quotes the file, which may hold passwords. What follows a severity is never public: see cluster.CutQuote.
	return fileVerdict{text: r.flat, use: use, why: r.path + " has an error" + lastGoodRulesApply + ": ERROR: " + cause}
}

const causeInLog = "Postgres could not load it, and its log says why"

// stepBack gives up the rules that Postgres was given, and reports whether that leaves anything to try.
func (g lastGood) stepBack(r ruleVersion) bool {
	if r.given == "" && r.use != useFile {
		return false
	}
	v := r.rejection(r.use+1, causeInLog)
	v.unexplained = true
	g.setVerdict(r.file, v)
	return true
}

// explain adds the cause and the line to a verdict of stepBack, once Postgres can be asked.
func (g lastGood) explain(ctx context.Context, file cluster.ConfigFile) {
	v, _ := g.verdict(file)
	if !v.unexplained {
		return
	}
	r := g.rules(file, g.m.UserSettings)
	text, err := g.m.ruleSource.ReadFile(r.path)
	if err != nil || r.flat != v.text {
		return
	}
	cause, err := g.m.parseRules(ctx, file, r.path, string(text))
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && g.verdicts[file] == v {
		g.verdicts[file] = r.rejection(v.use, cmp.Or(cause, causeInLog))
	}
}

// openGate opens the gate with the newest rules that Postgres loads.
func (g lastGood) openGate(ctx context.Context, server *gate.Gate, postmaster int) error {
	for {
		r := g.rules(cluster.FileHBA, g.m.UserSettings)
		err := server.Open(ctx, postmaster, g.m.renderHBA(false, g.m.gate.snapshot().admitted, r))
		if !errors.Is(err, gate.ErrNotLoaded) || !g.stepBack(r) {
			return err
		}
		g.m.Log.Warn("postgres cannot load pg_hba.conf: the last valid rules apply", "path", r.path)
	}
}

// proveRules finds out whether Postgres has loaded a changed file. If so, that is the last good one; if not, the last
// good one takes its place. It holds no lock, because a failover must not wait for it.
func (g lastGood) proveRules(ctx context.Context, file cluster.ConfigFile) error {
	m, generated := g.m, g.m.confFile(string(file))
	r := g.rules(file, m.UserSettings)
	if r.judged || m.gate.snapshot().closed || (file == cluster.FileIdent && !pgmajors.IdentView.In(m.server.Major())) {
		return nil
	}
	before := fswatch.StampOf(generated)
	if now, err := os.ReadFile(generated); err != nil || string(now) != string(m.renderRules(r)) {
		return err // it has just changed, and Postgres gets it next
	}
	cause, err := g.ruleError(ctx, r)
	if err != nil {
		return fmt.Errorf("check %s: %w", file, err)
	}
	if cause == "" && r.flat != g.goodRules(file) {
		if err = g.confirmRules(ctx, r); errors.Is(err, gate.ErrNotLoaded) {
			cause = causeInLog
		}
	}
	switch {
	case fswatch.StampOf(generated) != before || g.rules(file, m.UserSettings).flat != r.flat: // the answer is about another version
	case cause != "":
		g.setVerdict(file, r.rejection(useLastGood, cause))
		_, err = m.RefreshHBA()
		return err
	case err == nil: // otherwise logins are blocked or all connections taken, and the next call asks again
		if err := g.keep(file, r.flat); err != nil {
			return err
		}
		g.setVerdict(file, fileVerdict{text: r.flat})
	}
	return nil
}

// confirmRules logs in, and checks that the postmaster has these very rules.
func (g lastGood) confirmRules(ctx context.Context, r ruleVersion) error {
	ctx, cancel := context.WithTimeout(ctx, configRetry+g.m.Doubt())
	defer cancel()
	s, err := g.m.server.Connect(ctx, Login{})
	if err != nil {
		return err
	}
	s.Close()
	server, postmaster, err := g.m.server.Gate()
	if err != nil || r.file != cluster.FileHBA {
		return err
	}
	return server.Confirm(ctx, postmaster, r.inForce)
}

// invalidRules is the FROM and WHERE of a query for the lines of a file that Postgres cannot load.
func invalidRules(file cluster.ConfigFile) string {
	if file == cluster.FileIdent {
		return "pg_ident_file_mappings r WHERE map_name IS NULL"
	}
	return "pg_hba_file_rules r WHERE type IS NULL"
}

// invalidOption is the cause for a line that Postgres rejects without a message.
const invalidOption = "an option has an invalid value (clientcert, for one, takes verify-ca or verify-full)"

// ruleError returns the first error that Postgres finds in the generated file, which holds r, or "". Some lines are
// rejected without a message.
func (g lastGood) ruleError(ctx context.Context, r ruleVersion) (string, error) {
	out, err := g.m.server.Query(ctx, "SELECT error, to_jsonb(r)->>'file_name', line_number FROM "+invalidRules(r.file))
	if err != nil || len(out) == 0 {
		return "", err
	}
	// The rules for the aliases of gateways come first, and repeat the errors of the user's.
	generated := string(g.m.renderRules(r))
	found := out[max(0, slices.IndexFunc(out, func(row []string) bool {
		isIncluded := row[1] != "" && row[1] != g.m.confFile(string(r.file))
		return isIncluded || confsync.UserLine(generated, int(parseUint(row[2]))) > 0
	}))]
	message := cmp.Or(found[0], invalidOption)
	if path := found[1]; path != "" && path != g.m.confFile(string(r.file)) {
		return fmt.Sprintf("%s, in line %s of %s", message, found[2], path), nil
	}
	return fmt.Sprintf("%s, in line %d", message, confsync.UserLine(generated, int(parseUint(found[2])))), nil
}
