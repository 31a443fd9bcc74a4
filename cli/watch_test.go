// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// terminalOf makes a terminal of a size, and returns both its ends.
func terminalOf(t *testing.T, rows, columns uint16) (screen, program *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	n, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		err = unix.IoctlSetWinsize(int(screen.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: rows, Col: columns})
	}
	if err == nil {
		program, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { screen.Close() })
	return screen, program
}

// TestWatchTerminal: on a terminal each status covers the last one, also when the node is away for a moment, and Ctrl-C
// is not a failure.
func TestWatchTerminal(t *testing.T) {
	screen, program := terminalOf(t, 8, 40)
	asked := 0
	env := node(t, func(w http.ResponseWriter, r *http.Request) {
		switch asked++; asked {
		case 2:
			answer(http.StatusServiceUnavailable, map[string]string{"message": "restarting"})(w, r)
		case 4:
			_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
			<-r.Context().Done()
		default:
			answer(http.StatusOK, docs()["healthy"])(w, r)
		}
	})
	c, _ := call(env, "--watch", "--every", "100ms")
	c.Stdout = program
	code := Status(t.Context(), c)
	program.Close()
	text, _ := io.ReadAll(screen) // it ends with an error when the program's end is closed
	frames := strings.Split(string(text), "\r\x1b[")
	if code != exitOK || len(frames) != 3 || !strings.HasPrefix(frames[1], "7A") || !strings.Contains(frames[1], "restarting") || !strings.HasPrefix(frames[2], "3A") {
		t.Errorf("code %d, frames %q", code, frames)
	}
	for line := range strings.Lines(frames[0]) {
		if line = strings.TrimSuffix(line, "\x1b[K\r\n"); len(line) > 41 {
			t.Errorf("%q is wider than the terminal", line)
		}
	}
}

// TestWatchPipe: output that is not a terminal gets no control characters, and a time for each status.
func TestWatchPipe(t *testing.T) {
	env := node(t, answer(http.StatusOK, docs()["healthy"]))
	c, _ := call(env, "--watch", "--every", "100ms")
	out := &closingWriter{}
	c.Stdout = out
	if code := Status(t.Context(), c); code != exitOK || strings.Contains(out.text.String(), "\x1b") || strings.Count(out.text.String(), " UTC\nshop is healthy\nprimary   pg1\n") != 2 {
		t.Errorf("code %d:\n%s", code, &out.text)
	}
}

// closingWriter is a reader that goes away after two writes.
type closingWriter struct {
	text   bytes.Buffer
	writes int
}

func (c *closingWriter) Write(p []byte) (int, error) {
	if c.writes++; c.writes > 2 {
		return 0, syscall.EPIPE
	}
	return c.text.Write(p)
}
