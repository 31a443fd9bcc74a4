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
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A command such as `pgquorum status` is a short process in a node's container. It asks the node, which is PID 1 there,
// by HTTP over a Unix socket. The same image also runs as a gateway (a proxy for clients), whose socket has no status,
// and as a standalone server, which has no socket. So when a request fails, this file works out which of these the user
// has met.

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
	otherStateDir   = "/var/lib/postgresql/data/pgquorum" // with the mount point of images before Postgres 18
	waitingDir      = "/var/run/postgresql/pgquorum"      // when the node must not touch its volume
	gatewayDir      = "/dev/shm/pgquorum"                 // when a gateway has no other writable directory
	answerBytesMax  = 16 << 20                            // holds a full key-value store, although JSON may need six bytes for one
	statusTimeout   = 5 * time.Second
)

// Call is one invocation of a command: its arguments, environment and output.
type Call struct {
	Args           []string            // after the command's name
	Help           string              // replaces the command's summary in its --help
	Examples       string              // replaces its examples there
	Getenv         func(string) string // as os.Getenv
	Stdout, Stderr io.Writer
	Version        string
	InPlace        bool     // this container is a node in place
	Settings       []string // our environment as NAME=value, without secrets
	Env            []string // for a program that replaces this process

	redact bool // remove what may quote data or secrets from the status
}

func (c Call) fail(err error) int {
	fmt.Fprintf(c.Stderr, "pgquorum: %v\n", err)
	return exitFailure
}

// SocketPath returns the local socket of the node in this container.
func SocketPath(getenv func(string) string) string {
	return socketPath(runtimeDir, getenv)
}

// socketPath prefers the runtime directory. A node that cannot use that has its socket on its volume or in one of the
// other places, so those are searched.
func socketPath(runtime string, getenv func(string) string) string {
	if st, err := os.Stat(runtime); err == nil && st.IsDir() && reachable(runtime) {
		return filepath.Join(runtime, status.SocketName)
	}
	state := cmp.Or(getenv("PGQUORUM_STATE_DIR"), defaultStateDir)
	for _, dir := range []string{filepath.Join(otherStateDir, "run"), filepath.Join(getenv("PGDATA"), "../pgquorum/run"), waitingDir, gatewayDir} {
		if path := filepath.Join(dir, status.SocketName); fsinfo.Resolves(path) {
			return path
		}
	}
	return filepath.Join(state, "run", status.SocketName)
}

// reachable reports whether this process may access dir. The socket need not exist.
func reachable(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, status.SocketName))
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// client talks to the node over its local socket.
type client struct {
	path       string
	procDir    string
	standalone bool // this container is a standalone server
	inPlace    bool // this container is a node in place
	redact     bool // see Call
	http       *http.Client
}

func (c Call) client() *client {
	path := SocketPath(c.Getenv)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", path)
	}
	return &client{path: path, procDir: procDir, redact: c.redact, standalone: !clustered(c.Getenv) && !c.InPlace, inPlace: c.InPlace,
		http: &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConns: 1}}}
}

// do sends in, as JSON unless it is a string, and decodes the response into out, whatever the status code.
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
		return 0, c.describeError(err)
	}
	defer res.Body.Close()
	b, err := bounded.ReadAll(res.Body, answerBytesMax)
	if err != nil {
		return res.StatusCode, c.describeError(err)
	}
	if !strings.HasPrefix(path, status.PathStore) { // store values are user data, and stay intact
		b = printable(b)
	}
	if err := json.Unmarshal(b, out); err != nil {
		return res.StatusCode, fmt.Errorf("read the node's answer (%s): %w", res.Status, err)
	}
	return res.StatusCode, nil
}

// unprintable matches control characters in JSON, except tabs and newlines. A database owner could use them in object
// names to control an operator's terminal. It also matches escaped backslashes, so that what follows one is not taken
// for an escape.
var unprintable = regexp.MustCompile(`\\\\|\\u00(?:0[0-8bcefBCEF]|1[0-9a-fA-F]|7[fF]|[89][0-9a-fA-F])|\\[bf]|[\x7f\x{80}-\x{9f}]`)

func printable(text []byte) []byte {
	return unprintable.ReplaceAllFunc(text, func(m []byte) []byte {
		if string(m) == `\\` {
			return m
		}
		return []byte("?")
	})
}

// describeError turns a connection error into advice.
func (c *client) describeError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist) && c.standalone:
		return errors.New("this is a single server, not a member of a cluster: PGQUORUM_PEERS is not set in this container")
	case errors.Is(err, fs.ErrNotExist) && c.inPlace && c.serverBypassesNode():
		return errPassedBy
	case errors.Is(err, fs.ErrNotExist) && c.serverBypassesNode():
		return errors.New("this container's command has started a Postgres outside the cluster: begin the command with the word postgres, " +
			"and put what has to run before it into PGQUORUM_PRESTART")
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the node is starting or stopping: try again in a moment, and if this persists, read its container's log (there is no socket %s)", c.path)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s may be used by root and by the postgres user only", c.path)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("nothing is listening on %s: the node is starting or stopping", c.path)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the node does not answer on %s in time", c.path)
	}
	return fmt.Errorf("ask the node on %s: %w", c.path, err)
}

// procDir is a variable for tests.
var procDir = "/proc"

// serverBypassesNode reports whether a Postgres runs in this container, and no node does.
func (c *client) serverBypassesNode() bool {
	files, _ := filepath.Glob(filepath.Join(c.procDir, "[0-9]*", "cmdline"))
	server := false
	for _, file := range files {
		text, _ := os.ReadFile(file)
		program, args, _ := strings.Cut(string(text), "\x00")
		isNode := filepath.Base(program) == "pgquorum" && (strings.HasPrefix(args, "run\x00") || strings.HasPrefix(args, "in-place\x00"))
		if isNode || strings.Contains(args, "\x00listen_addresses=\x00") { // the second is the server of the image's init scripts
			return false
		}
		server = server || (strings.HasPrefix(program, "postgres: ") && strings.Contains(program, "checkpointer"))
	}
	return server
}

var errPassedBy = errors.New("no backups are taken, because this container has started Postgres without pgquorum: " +
	"in your compose file, give the service entrypoint: [/usr/local/bin/pgquorum, run], and the server's options as its command; " +
	"then repeat pgquorum init, and deploy what it writes (docs/reference/images.md)")

var errGateway = errors.New("this container is a gateway: run the command on a node")

// call is like do, but returns the node's message as an error unless the status is 200.
func (c *client) call(ctx context.Context, method, path string, in, out any) (code int, err error) {
	var b json.RawMessage
	if code, err = c.do(ctx, method, path, in, &b); err != nil {
		return code, err
	}
	if code == http.StatusOK {
		return code, json.Unmarshal(b, out)
	}
	var no status.Outcome
	_ = json.Unmarshal(b, &no) // without a message, report the code
	return code, errors.New(cmp.Or(no.Message, fmt.Sprintf("ask the node: code %d", code)))
}

func (c *client) status(ctx context.Context) (d status.Doc, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	code, err := c.call(ctx, http.MethodGet, status.PathStatus, nil, &d)
	if code == http.StatusNotFound {
		return d, errGateway
	}
	if c.redact {
		d = withoutSecrets(d)
	}
	return d, err
}

// NodeStatus asks the node in this container for its status.
func (c Call) NodeStatus(ctx context.Context) (status.Doc, error) {
	node := c.client()
	defer node.http.CloseIdleConnections()
	return node.status(ctx)
}
