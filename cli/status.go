// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster/command"
)

// Status prints the cluster as this node sees it, as text or JSON. It exits with 2 if there is no primary.
func Status(ctx context.Context, c Call) int {
	a, code, done := c.parse("status")
	if done {
		return code
	}
	cl := c.client()
	if a.Bool(command.Wait) {
		return c.awaitStatus(ctx, a)
	}
	if a.Bool(command.Watch) {
		return c.watch(ctx, cl, a)
	}
	return c.show(ctx, cl, a)
}

func (c Call) show(ctx context.Context, cl *client, a command.Args) int {
	d, err := cl.status(ctx)
	if err != nil {
		return c.fail(err)
	}
	code := exitOK
	if d.Primary == "" {
		code = exitNoPrimary
	}
	return c.printStatus(d, a, code)
}

// printStatus returns code, unless the output fails.
func (c Call) printStatus(d status.Doc, a command.Args, code int) int {
	if a.Bool(command.JSON) {
		return printJSON(c, d, code)
	}
	if _, err := io.WriteString(c.Stdout, renderStatus(d, a.Bool(command.Verbose))); err != nil {
		return c.fail(fmt.Errorf("print the status: %w", err))
	}
	return code
}

// watch repeats the status until interrupted. A terminal is redrawn in place; other outputs get each status under a
// timestamp.
func (c Call) watch(ctx context.Context, cl *client, a command.Args) int {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	tick := time.NewTicker(max(a.Duration(command.Every), 100*time.Millisecond))
	defer tick.Stop()
	above := 0
	for {
		var b bytes.Buffer
		once := c
		once.Stdout, once.Stderr = &b, &b
		code := once.show(ctx, cl, a)
		rows, columns, live := terminal(c.Stdout)
		text, ended := b.String(), ctx.Err() != nil
		switch {
		case ended:
			text = "\n"
		case !a.Bool(command.JSON):
			text = time.Now().UTC().Format("2006-01-02 15:04:05 UTC") + "\n" + text + "\n"
			if live {
				text, above = redraw(text+"Press Ctrl-C to exit.", above, rows, columns)
			}
		}
		if _, err := io.WriteString(c.Stdout, text); err != nil { // the reader is gone
			return code
		}
		if ended {
			return exitOK
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// redraw returns output that overwrites the previous one without flicker; above is its number of lines above the
// cursor. It is cropped to the window, to avoid scrolling.
func redraw(text string, above, rows, columns int) (drawn string, lines int) {
	all := strings.Split(text, "\n")
	if rows > 1 && len(all) > rows {
		all = append(all[:rows-1], "... (the window is too small)")
	}
	for i, line := range all {
		if r := []rune(line); columns > 0 && len(r) > columns {
			all[i] = string(r[:columns])
		}
	}
	const restOfLine, restOfScreen = "\x1b[K", "\x1b[J"
	drawn = "\r"
	if above > 0 {
		drawn += fmt.Sprintf("\x1b[%dA", above)
	}
	return drawn + strings.Join(all, restOfLine+"\n") + restOfLine + restOfScreen, len(all) - 1
}

// terminal returns the size of a terminal, which may be zero if unknown.
func terminal(w io.Writer) (rows, columns int, ok bool) {
	f, ok := w.(*os.File)
	if !ok {
		return 0, 0, false
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0, 0, false
	}
	return int(size.Row), int(size.Col), true
}
