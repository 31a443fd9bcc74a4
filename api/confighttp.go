// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// The cluster replicates the settings of Postgres, pg_hba.conf and pg_ident.conf through raft, in numbered versions.
// GET and PATCH /config offer them in Patroni's format, so that its tools work. A PATCH has these steps:
//
//  1. What it would not change is dropped.
//  2. The rest is one command, and makes one version. "pause", which turns automatic failover off, is a second command.
//  3. The handler waits briefly until this node has applied the version, because the response is the configuration.
//
// The argument operator says that the request has the API token. Without it, values that could be secrets are left out.

// A change may be confirmed by another node before this one has applied it. PATCH /config waits this long for that.
const (
	patchSettleTimeout = 2 * time.Second
	patchSettlePoll    = 10 * time.Millisecond
)

// patroniConfig is the cluster's configuration in the format of Patroni's dynamic configuration.
type patroniConfig struct {
	PostgreSQL patroniPostgres `json:"postgresql"`
	Pause      bool            `json:"pause"`
}

type patroniPostgres struct {
	Parameters map[string]string `json:"parameters"`        // Without the token, only those that cannot be secrets.
	HBA        []string          `json:"pg_hba,omitzero"`   // Absent without the token.
	Ident      []string          `json:"pg_ident,omitzero"` // Absent without the token.
}

func patroniConfigOf(s *cluster.State, operator bool) patroniConfig {
	values := s.Config().Values
	doc := patroniConfig{Pause: s.Paused, PostgreSQL: patroniPostgres{Parameters: map[string]string{}}}
	for k := range values {
		if !k.IsSetting() {
			continue
		}
		if value := values.Setting(k.Name()); value != nil && (operator || guc.IsPublic(k.Name(), *value)) {
			doc.PostgreSQL.Parameters[k.Name()] = *value
		}
	}
	if operator && values != nil {
		doc.PostgreSQL.HBA = append([]string{}, cluster.ConfigRules(values[cluster.FileHBA.Key("")])...)
		doc.PostgreSQL.Ident = append([]string{}, cluster.ConfigRules(values[cluster.FileIdent.Key("")])...)
	}
	return doc
}

// serveConfig serves GET /config.
func (f *httpHandler) serveConfig(w http.ResponseWriter, operator bool) {
	s := f.opt.Node.View().ConfigState()
	if s == nil || s.Config().Version == 0 {
		writeJSON(w, http.StatusServiceUnavailable, status.Outcome{Message: "the configuration is not replicated yet: the cluster is not formed, or a member has yet to be updated"})
		return
	}
	writeJSON(w, http.StatusOK, patroniConfigOf(s, operator))
}

// serveConfigDetails serves the documents that have values of any kind, and so need the token.
func (f *httpHandler) serveConfigDetails(w http.ResponseWriter, r *http.Request, path string) {
	if code, why := f.authorize(r); code != 0 {
		writeJSON(w, code, status.Outcome{Message: why})
		return
	}
	switch path {
	case "/config/diff":
		writeJSON(w, http.StatusOK, Differences(f.opt.Node.View()))
		return
	case "/config/history":
		writeJSON(w, http.StatusOK, ConfigHistory(f.opt.Node.View()))
		return
	}
	c, err := NodeConfig(r.Context(), f.opt, r.URL.Query().Get("node"))
	switch {
	case err != nil:
		writeJSON(w, http.StatusServiceUnavailable, status.Outcome{Message: err.Error()})
	case path == "/hba/list":
		writeJSON(w, http.StatusOK, c.HBA)
	default:
		writeJSON(w, http.StatusOK, c)
	}
}

// configPatch is a parsed PATCH /config. A nil field is left as it is.
type configPatch struct {
	config *cluster.ConfigRequest
	pause  *bool
}

// jsonObject is a JSON object whose values are not parsed yet, so that null differs from absent.
type jsonObject map[string]json.RawMessage

// parseObject parses the object at a path. If there are known keys, it refuses all others by name.
func parseObject(path string, raw json.RawMessage, known ...string) (o jsonObject, err error) {
	if err := json.Unmarshal(raw, &o); err != nil || o == nil {
		return nil, errors.New(path + " must be a JSON object")
	}
	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(o)), func(k string) bool { return slices.Contains(known, k) })
	if len(known) > 0 && len(unknown) > 0 {
		return nil, fmt.Errorf("%s cannot have %s, only %s. The settings of pgquorum itself are environment variables (docs/reference/configuration.md)",
			path, strings.Join(unknown, ", "), strings.Join(known, ", "))
	}
	return o, nil
}

func parseConfigPatch(body json.RawMessage) (p configPatch, err error) {
	top, err := parseObject("the request", body, "postgresql", "pause")
	if err != nil {
		return p, err
	}
	if raw, ok := top["pause"]; ok {
		p.pause = new(false) // null resumes, as in Patroni
		if json.Unmarshal(raw, p.pause) != nil {
			return p, errors.New("pause must be true, false or null")
		}
	}
	if raw, ok := top["postgresql"]; ok {
		p.config, err = parsePostgresPatch(raw)
	}
	return p, err
}

// parsePostgresPatch returns nil if the patch is empty.
func parsePostgresPatch(raw json.RawMessage) (*cluster.ConfigRequest, error) {
	o, err := parseObject("postgresql", raw, "parameters", "pg_hba", "pg_ident")
	if err != nil {
		return nil, err
	}
	var r cluster.ConfigRequest
	var errs [3]error
	if raw, ok := o["parameters"]; ok {
		r.Set, r.Reset, errs[0] = parseParameters(raw)
	}
	if raw, ok := o["pg_hba"]; ok {
		r.HBA, errs[1] = parseLines("postgresql.pg_hba", raw)
		if errs[1] == nil && len(cluster.ConfigRules(*r.HBA)) == 0 {
			errs[1] = errors.New("postgresql.pg_hba replaces all rules, and without any nobody could connect")
		}
	}
	if raw, ok := o["pg_ident"]; ok {
		r.Ident, errs[2] = parseLines("postgresql.pg_ident", raw)
	}
	return nilIfEmpty(r), errors.Join(errs[:]...)
}

func parseParameters(raw json.RawMessage) (set map[string]string, reset []string, err error) {
	o, err := parseObject("postgresql.parameters", raw)
	if err != nil {
		return nil, nil, err
	}
	set = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(o)) {
		switch value := bytes.TrimSpace(o[name]); value[0] {
		case 'n':
			reset = append(reset, name)
		case 't':
			set[name] = "on"
		case 'f':
			set[name] = "off"
		case '[', '{':
			return nil, nil, fmt.Errorf("postgresql.parameters.%s must be a string, a number, a boolean or null", name)
		case '"':
			var text string
			if err := json.Unmarshal(value, &text); err != nil {
				return nil, nil, fmt.Errorf("postgresql.parameters.%s: %w", name, err)
			}
			set[name] = text
		default: // a number keeps its digits
			set[name] = string(value)
		}
	}
	return set, reset, nil
}

// parseLines turns an array of lines into a file. null is an empty one.
func parseLines(path string, raw json.RawMessage) (*string, error) {
	var lines []string
	if json.Unmarshal(raw, &lines) != nil {
		return nil, errors.New(path + " must be an array of lines")
	}
	var file strings.Builder
	for _, line := range lines {
		file.WriteString(line + "\n")
	}
	return new(file.String()), nil
}

// servePatch serves PATCH /config. All changes of the configuration make one version; pause follows.
func (f *httpHandler) servePatch(w http.ResponseWriter, r *http.Request) {
	var body json.RawMessage
	var p configPatch
	err := readBody(w, r, maxConfigRequestBytes, &body)
	if err == nil {
		p, err = parseConfigPatch(body)
	}
	if err != nil {
		writeJSON(w, http.StatusBadRequest, refusal(err.Error()))
		return
	}
	v := f.opt.Node.View()
	before := v.ConfigState()
	if before == nil {
		writeJSON(w, http.StatusPreconditionFailed, refusal("this node is not part of a cluster yet"))
		return
	}
	// Tools send back all that they have read. That must neither turn the values of postgresql.conf into those of ALTER
	// SYSTEM, nor strip comments. A node that knows no primary may be stale, and cannot tell what is unchanged.
	// FollowState is set in a standby cluster, which copies another site and never has a primary.
	if (v.ServingPrimary() != 0 || v.FollowState != nil) && before.Config().Version > 0 {
		p.config = remainingChanges(before.Config().Values, p.config)
	}
	if code, out := f.executePatch(w, r, p); code != http.StatusOK {
		writeJSON(w, code, out)
		return
	}
	doc := patroniConfigOf(f.stateAfter(r.Context(), before, p.config), true)
	if p.pause != nil {
		doc.Pause = *p.pause
	}
	writeJSON(w, http.StatusOK, doc)
}

func (f *httpHandler) executePatch(w http.ResponseWriter, r *http.Request, p configPatch) (code int, out status.Outcome) {
	code = http.StatusOK
	if p.config != nil {
		code, out = f.execute(w, r, cluster.Request{Op: cluster.OpConfigSet, Config: p.config})
	}
	if code != http.StatusOK || p.pause == nil {
		return code, out
	}
	op := cluster.OpResume
	if *p.pause {
		op = cluster.OpPause
	}
	if code, out = f.execute(w, r, cluster.Request{Op: op}); code != http.StatusOK && p.config != nil {
		// Half of the patch is in effect, so the answer must not be a refusal, which means that nothing was done.
		code = http.StatusServiceUnavailable
		out.Message = "the configuration was changed, but " + string(op) + " failed: " + cluster.Response{Msg: out.Message}.Reason()
		if cluster.Outcome(out.Outcome) == cluster.OutcomeRefused {
			out.Outcome = string(cluster.OutcomeFailed)
		}
	}
	return code, out
}

// stateAfter returns this node's state once it has a newer configuration than before, or needs none to satisfy c.
func (f *httpHandler) stateAfter(ctx context.Context, before *cluster.State, c *cluster.ConfigRequest) *cluster.State {
	ctx, cancel := context.WithTimeout(ctx, patchSettleTimeout)
	defer cancel()
	for {
		s := f.opt.Node.View().ConfigState()
		if s == nil { // the node's event loop did not answer, so the view is empty
			s = before
		}
		if s.Config().Version > before.Config().Version || remainingChanges(s.Config().Values, c) == nil {
			return s
		}
		if !poll.Sleep(ctx, patchSettlePoll) {
			return s
		}
	}
}

// remainingChanges returns the part of c that would change a configuration, or nil if there is none.
func remainingChanges(values cluster.ConfigValues, c *cluster.ConfigRequest) *cluster.ConfigRequest {
	if c == nil {
		return nil
	}
	changed := func(file cluster.ConfigFile, want *string) *string {
		if want != nil && slices.Equal(cluster.ConfigRules(values[file.Key("")]), cluster.ConfigRules(*want)) {
			return nil
		}
		return want
	}
	r := cluster.ConfigRequest{Set: maps.Clone(c.Set), HBA: changed(cluster.FileHBA, c.HBA), Ident: changed(cluster.FileIdent, c.Ident)}
	maps.DeleteFunc(r.Set, func(name, want string) bool {
		have := values.Setting(strings.ToLower(name))
		return have != nil && *have == want
	})
	r.Reset = slices.DeleteFunc(slices.Clone(c.Reset), func(name string) bool { return values.Setting(strings.ToLower(name)) == nil })
	return nilIfEmpty(r)
}

func nilIfEmpty(r cluster.ConfigRequest) *cluster.ConfigRequest {
	if len(r.Set)+len(r.Reset) == 0 && r.HBA == nil && r.Ident == nil {
		return nil
	}
	return &r
}
