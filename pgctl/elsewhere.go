// SPDX-License-Identifier: Apache-2.0

package pgctl

// This file chooses databases for the programs of Postgres, which need one although users may drop any (PROTOCOL 12.6).

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/guc"
	"github.com/pgquorum/pgquorum/pgctl/conf"
)

// grantsWait is how long a rewind waits for its source to grant it rights, which it does within seconds in a new database postgres.
const grantsWait = 15 * time.Second

// awaitGrants waits until pg_rewind has its rights in a database of the source, because a rewind that fails costs a clone. If they do not
// come, or the source does not answer, pg_rewind is left to say so.
func (p *Postgres) awaitGrants(ctx context.Context, env []string) {
	ctx, cancel := context.WithTimeout(ctx, grantsWait)
	defer cancel()
	_ = poll(ctx, 250*time.Millisecond, func() (done bool, err error) {
		answered := false
		for _, db := range []string{mainDB, templateDB} {
			out, err := p.askSource(ctx, db, env, "SELECT bool_and(has_function_privilege(f, 'EXECUTE')) FROM "+rewindFunctions)
			if err == nil && strings.TrimSpace(out) == "t" {
				return true, nil
			}
			answered = answered || err == nil
		}
		return !answered, nil
	})
}

// singlePrompt is what a single-user server prints, in any language, once it has entered its database.
const singlePrompt = "backend> "

// singleAnywhere is singleIn for the first database that is there, beginning with template1.
func (p *Postgres) singleAnywhere(ctx context.Context, input string, settings ...string) (string, error) {
	choices, _ := p.homes.choices()
	var first error
	for _, db := range slices.Insert(slices.DeleteFunc(choices, func(db string) bool { return db == templateDB }), 0, templateDB) {
		out, err := p.singleIn(ctx, db, input, settings...)
		if err == nil || strings.Contains(out, singlePrompt) {
			return out, err
		}
		if first == nil {
			first = err
		}
		// Any other failure would only come again, perhaps after a long recovery.
		if e, ok := errors.AsType[*toolError](err); !ok || !strings.Contains(e.said, db) {
			return out, err
		}
	}
	return "", first
}

// connInfo is the value of primary_conninfo in the managed file.
func (p *Postgres) connInfo() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.extra, syncInTemplate) {
		return syncInTemplate.Value
	}
	return conf.ConnInfo
}

// syncInTemplate sends the slot sync worker to template1. Postgres takes its database from primary_conninfo alone, not from the service file.
var syncInTemplate = guc.Setting{Name: "primary_conninfo", Value: conf.TemplateConnInfo}

// withSyncDatabase returns the further managed settings, with syncInTemplate or without it.
func withSyncDatabase(extra []guc.Setting, template bool) []guc.Setting {
	extra = slices.DeleteFunc(slices.Clone(extra), func(s guc.Setting) bool { return s == syncInTemplate })
	if template {
		extra = append(extra, syncInTemplate)
	}
	return extra
}
