// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/volume"
)

// An image has one major version of Postgres, but an upgrade needs two: the old binaries run the data until pg_upgrade
// has converted it. So they are copied to the volume beforehand, with their libraries and extensions. That copy is the
// kit.

// kitCommand saves the image's Postgres binaries to the volume for newer images (PROTOCOL 20.1). It keeps the usual
// priority: no stop waits for it, and on a busy machine a lower one would stretch its second of work to minutes.
func kitCommand(ctx context.Context, in invocation) int {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	saved, err := saveKit(ctx, in)
	switch {
	case err != nil:
		fmt.Fprintln(in.stderr, "pgquorum:", err)
		return exitFailure
	case saved:
		fmt.Fprintln(in.stdout, "the Postgres binaries of this image are saved on the volume")
	default:
		fmt.Fprintln(in.stdout, "it is there already")
	}
	return exitOK
}

func saveKit(ctx context.Context, in invocation) (bool, error) {
	bin, err := binDir(in.env)
	if err != nil {
		return false, err
	}
	user, err := findUser(os.ReadFile)
	if err == nil {
		err = user.dropPrivileges()
	}
	if err != nil {
		return false, err
	}
	setting := func(name string) string { return config.Setting(in.env, name, bounded.ReadSettingFile) }
	if setting("PGQUORUM_GATEWAY_SOCKETS") != "" && setting("PGQUORUM_SHARE_SOCKETS") == "" {
		return false, errors.New("this container is a gateway: run the command on each node")
	}
	asked := volume.Request{DataDir: setting("PGDATA"), StateDir: setting("PGQUORUM_STATE_DIR"), Major: imageMajor(in.env, bin)}
	asked.InPlace = config.InPlace(in.env)
	facts, err := volume.Inspect(asked)
	if err != nil {
		return false, err
	}
	children, err := proc.New(proc.Options{NoOrphans: true})
	if err != nil {
		return false, err
	}
	defer children.Close()
	run := func(ctx context.Context, path string, args ...string) (string, error) {
		var out bytes.Buffer
		err := children.Run(ctx, proc.Spec{Path: path, Args: args, Env: config.ClientEnv(in.env), Dir: "/", Stdout: &out})
		if err != nil {
			err = fmt.Errorf("run %s: %w", path, err)
		}
		return out.String(), err
	}
	return kit.Save(ctx, volume.FindLayout(asked, facts).StateDir, kit.Image{Bin: bin, Run: run})
}
