// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// runPrestart runs PGQUORUM_PRESTART, if set, as the user that the container started with. The command gets none of our
// secrets, but the base image's variables, which its scripts expect.
func runPrestart(ctx context.Context, children *proc.Children, command string, in invocation, dataDir string) error {
	if command == "" {
		return nil
	}
	env := withVariable(config.ServerEnv(in.env), "PGDATA", dataDir)
	child, err := children.Start(proc.Spec{
		Path: "/bin/sh", Args: []string{"-c", command}, Env: env, Setpgid: true, Stdout: in.stdout, Stderr: in.stderr, ToLog: true,
	})
	var exit proc.Exit
	if err == nil {
		if exit, err = child.Finish(ctx); err != nil {
			return err
		}
	}
	if err == nil && exit.OK() {
		return nil
	}
	rule := exit.String()
	if err != nil {
		rule = err.Error()
	}
	return &config.Error{Problems: []config.Problem{{
		Variable: "PGQUORUM_PRESTART", Value: command, Rule: rule, Fix: "this command has to succeed before Postgres starts; see its output above",
	}}}
}

// runPrestart runs PGQUORUM_PRESTART and checks the configuration files that it may have written.
func (m *member) runPrestart(ctx context.Context) error {
	if err := runPrestart(ctx, m.children, m.cfg.Prestart, m.in, m.dataDir); err != nil {
		return err
	}
	return m.cfg.CheckFiles(bounded.ReadSettingFile)
}
