// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

// Exit codes.
const (
	exitOK        = 0
	exitFailure   = 1
	exitNoPrimary = 2
	exitUsage     = 2
)

const (
	runtimeDir      = "/run/pgquorum"
	defaultStateDir = "/var/lib/postgresql/pgquorum"
	otherStateDir   = "/var/lib/postgresql/data/pgquorum" // when the volume is mounted where images before Postgres 18 have it
	waitingDir      = "/var/run/postgresql/pgquorum"      // when the node may not touch its volume
	gatewayDir      = "/dev/shm/pgquorum"                 // when a gateway has no other place
	answerBytesMax  = 4 << 20
	statusTimeout   = 5 * time.Second
)

// Call is what a command may use of the outside world.
type Call struct {
	Args           []string            // after the command's name
	Help           string              // what the command does
	Getenv         func(string) string // as os.Getenv
	Stdout, Stderr io.Writer
	Version        string
	Settings       []string // our environment as NAME=value, without what may be secret
	Env            []string // for a program that takes this one's place

	quiet bool // what Postgres said is left out, because it may quote data
}

func (c Call) fail(err error) int {
	fmt.Fprintf(c.Stderr, "pgquorum: %v\n", err)
	return exitFailure
}

// SocketPath is the local socket of the node in this container.
func SocketPath(getenv func(string) string) string {
	return socketPath(runtimeDir, getenv)
}

func socketPath(runtime string, getenv func(string) string) string {
	if st, err := os.Stat(runtime); err == nil && st.IsDir() && reachable(runtime) {
		return filepath.Join(runtime, status.SocketName)
	}
	state := cmp.Or(getenv("PGQUORUM_STATE_DIR"), defaultStateDir)
	for _, dir := range []string{filepath.Join(otherStateDir, "run"), waitingDir, gatewayDir} {
		if path := filepath.Join(dir, status.SocketName); exists(path) {
			return path
		}
	}
	return filepath.Join(state, "run", status.SocketName)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// reachable reports whether this process may look into dir. There need not be a socket in it.
func reachable(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, status.SocketName))
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// client talks to the node.
type client struct {
	path   string
	single bool // this container is an ordinary server, not a member of a cluster
	quiet  bool // see Call
	http   *http.Client
}

func (c Call) client() *client {
	path := SocketPath(c.Getenv)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}
	return &client{path: path, quiet: c.quiet, single: !clustered(c.Getenv), http: &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConns: 1}}}
}

// do sends a request, in as JSON or a string as it is, and decodes the answer into out, also when the code is not 200.
func (c *client) do(ctx context.Context, method, path string, in, out any) (code int, err error) {
	var body io.Reader
	if text, ok := in.(string); ok {
		body = strings.NewReader(text)
	} else if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return 0, fmt.Errorf("encode the request: %w", err)
		}
		body = bytes.NewReader(b)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://node"+path, body)
	if err != nil {
		return 0, fmt.Errorf("ask the node: %w", err)
	}
	res, err := c.http.Do(req)
	if err != nil {
		return 0, c.explain(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, answerBytesMax))
	if err != nil {
		return res.StatusCode, c.explain(err)
	}
	if !strings.HasPrefix(path, status.PathStore) { // there it belongs to what a user has put
		b = printable(b)
	}
	if err := json.Unmarshal(b, out); err != nil {
		return res.StatusCode, fmt.Errorf("read the node's answer (%s): %w", res.Status, err)
	}
	return res.StatusCode, nil
}

// unprintable finds the control characters in JSON, except for tabs and ends of lines. The owner of a database chooses the names in it, and
// could write to an operator's terminal by them. It also finds each escaped backslash, so that what follows one is not taken for an escape.
var unprintable = regexp.MustCompile(`\\\\|\\u00(?:0[0-8bcefBCEF]|1[0-9a-fA-F]|7[fF]|[89][0-9a-fA-F])|\\[bf]|[\x7f\x{80}-\x{9f}]`)

func printable(text []byte) []byte {
	return unprintable.ReplaceAllFunc(text, func(m []byte) []byte {
		if string(m) == `\\` {
			return m
		}
		return []byte("?")
	})
}

// explain says what a failed connection means here.
func (c *client) explain(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist) && c.single:
		return errors.New("this is a single server, not a member of a cluster: PGQUORUM_PEERS is not set in this container")
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the node is starting or stopping: ask again in a moment, and if this stays, read the log of its container (there is no socket %s)", c.path)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s may be used by root and by the postgres user only", c.path)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("nobody listens on %s: the node is starting or stopping", c.path)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the node does not answer on %s in time", c.path)
	}
	return fmt.Errorf("ask the node on %s: %w", c.path, err)
}

var errGateway = errors.New("this container is a gateway: ask a node")

// answer is do for what either comes with code 200, or not at all: then the node's reason is the error.
func (c *client) answer(ctx context.Context, method, path string, in, out any) (code int, err error) {
	var b json.RawMessage
	if code, err = c.do(ctx, method, path, in, &b); err != nil {
		return code, err
	}
	if code == http.StatusOK {
		return code, json.Unmarshal(b, out)
	}
	var no status.Outcome
	_ = json.Unmarshal(b, &no) // without a reason there is the code
	return code, errors.New(cmp.Or(no.Message, fmt.Sprintf("ask the node: code %d", code)))
}

func (c *client) status(ctx context.Context) (d status.Doc, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	code, err := c.answer(ctx, http.MethodGet, status.PathStatus, nil, &d)
	if code == http.StatusNotFound {
		return d, errGateway
	}
	if c.quiet {
		d = status.Quiet(d)
	}
	return d, err
}
