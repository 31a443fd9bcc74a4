// SPDX-License-Identifier: Apache-2.0

package past

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"syscall"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// The restore of a backup beside a running node takes much CPU and memory, and PID 1 has to renew the primary's lease
// in time. So it runs in a child process. This file has both ends of the socket between them: PID 1 sends the Order,
// and the child answers with lines of JSON, first its progress and then the result. Closing the socket cancels the
// work.

// Command makes pgquorum the child that carries out an Order. Its load must not delay PID 1.
const Command = "restore-beside"

// message is a line from the child. All but the last have only a Note.
type message struct {
	Note, Loss, Error string
}

// Run has a child carry out the order, and returns when no process writes to o.Dir any more.
func (o Order) Run(ctx context.Context, children *proc.Children, env []string, show func(string)) (loss string, err error) {
	ours, theirs, err := subprocess.ControlPair(o)
	if err != nil {
		return "", err
	}
	defer ours.Close()
	var child *proc.Child
	spec, err := subprocess.Spec([]string{Command}, env, theirs)
	if err == nil {
		child, err = children.Start(spec)
	}
	theirs.Close()
	if err != nil {
		return "", err
	}
	defer context.AfterFunc(ctx, func() { _ = ours.Close() })() // the child then ends its programs
	var last message
	for lines := json.NewDecoder(ours); lines.Decode(&last) == nil && last.Note != ""; {
		show(last.Note)
	}
	<-child.Done()
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case last.Error != "":
		return "", errors.New(last.Error)
	case !child.Exit().OK():
		return "", fmt.Errorf("the process that restores has ended (%s): try again", child.Exit())
	}
	return last.Loss, nil
}

// Serve is the main function of the child. env is for the programs that it starts.
func Serve(ctx context.Context, env []string, node StatusFunc) error {
	var o Order
	control, rest, err := subprocess.OpenControl(&o)
	if err != nil {
		return err
	}
	defer control.Close()
	syscall.CloseOnExec(subprocess.ControlFD)
	runtime.SetDefaultGOMAXPROCS()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, rest)
		cancel()
	}()
	b, err := bucket.Open(o.Address, o.Credentials)
	if err != nil {
		return err
	}
	children, err := proc.New(proc.Options{})
	if err != nil {
		return err
	}
	defer children.Close()
	send := func(m message) { _ = json.NewEncoder(control).Encode(m) } // it fails only if nobody waits
	j := Job{Children: children, Env: env, Programs: o.Programs, Search: NewSearch(ctx, b, nil, func(note string) { send(message{Note: note}) })}
	j.Search.Cluster, j.Search.Archived = o.Cluster, node.archived
	loss, err := j.restoreBeside(ctx, o)
	if err != nil {
		send(message{Error: Explain(err)})
		return err
	}
	send(message{Loss: loss})
	return nil
}
