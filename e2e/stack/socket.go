// SPDX-License-Identifier: Apache-2.0

package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
)

// process is PID 1 of a node's container. Its local socket is reachable through /proc, at a hundredth of the cost of
// docker exec.
type process struct {
	pid       int
	container string
}

// socketLimit is how long a node may take to answer. One that is frozen does not.
const socketLimit = 500 * time.Millisecond

var errProcessGone = errors.New("the process is not the node's any more, or not in reach")

func (p process) runs() bool {
	group, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", p.pid))
	return err == nil && strings.Contains(string(group), p.container)
}

// status asks the node, and reads its answer into a Status or a status.Doc.
func (p process) status(ctx context.Context, answer any) error {
	if !p.runs() {
		return errProcessGone
	}
	ctx, cancel := context.WithTimeout(ctx, socketLimit)
	defer cancel()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", fmt.Sprintf("/proc/%d/root/run/pgquorum/%s", p.pid, status.SocketName))
	}}}
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+status.PathStatus, nil)
	if err != nil {
		return err
	}
	r, err := client.Do(q)
	if err != nil {
		if ctx.Err() != nil {
			return fmt.Errorf("ask for the status: %w", err)
		}
		return errProcessGone
	}
	defer r.Body.Close()
	if err := json.NewDecoder(r.Body).Decode(answer); err != nil {
		return fmt.Errorf("ask for the status: %w", err)
	}
	return nil
}

// statusViaSocket queries a node through its cached process, or finds the process first.
func (s *Stack) statusViaSocket(ctx context.Context, node string) (Status, error) {
	if p, ok := s.processes.Load(node); ok {
		var st Status
		if err := p.(process).status(ctx, &st); !errors.Is(err, errProcessGone) {
			return st, err
		}
	}
	c, err := s.Container(ctx, node)
	if err != nil {
		return Status{}, err
	}
	pid, err := c.Init()
	if err != nil { // it does not run, or its Docker is not on this machine
		return QueryStatus(ctx, node, c)
	}
	var st Status
	p := process{pid, c.ID}
	err = p.status(ctx, &st)
	switch {
	case errors.Is(err, errProcessGone): // these tests may run as another user
		return QueryStatus(ctx, node, c)
	case err == nil:
		s.processes.Store(node, p)
	}
	return st, err
}

// Doc returns the full status document of a node that was queried before. It is cheap enough to call every few
// milliseconds.
func (s *Stack) Doc(ctx context.Context, node string) (d status.Doc, err error) {
	p, ok := s.processes.Load(node)
	if !ok {
		return d, fmt.Errorf("%s was not found yet", node)
	}
	return d, p.(process).status(ctx, &d)
}
