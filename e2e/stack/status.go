// SPDX-License-Identifier: Apache-2.0

package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// Member is one node as `pgquorum status --json` shows it.
type Member struct {
	Name      string `json:"name"`
	Role      string `json:"role"`
	State     string `json:"state"`
	Streaming bool   `json:"streaming"`
	Sync      bool   `json:"sync"`
	Linked    bool   `json:"linked"`
	Version   string `json:"version"`
	WhyNot    string `json:"why_not"`
	Trouble   string `json:"trouble"`
}

// Status is the part of `pgquorum status --json` that tests use.
type Status struct {
	Primary   string   `json:"primary"`
	Leader    string   `json:"leader"`
	Epoch     uint64   `json:"epoch"`
	Members   []Member `json:"members"`
	Redundant bool     `json:"redundant"`
	Gateways  []struct {
		Ports []struct {
			Leads   string `json:"leads"`
			Clients int    `json:"clients"`
		} `json:"ports"`
	} `json:"gateways"`
	Update  string  `json:"update"`
	History []Event `json:"history"`
}

// Event is an entry of the cluster's history.
type Event struct {
	Epoch  uint64 `json:"epoch"`
	What   string `json:"what"`
	Rule   string `json:"rule"`
	Detail string `json:"detail"`
}

// Member finds a node; the zero Member stands for one that is not there.
func (s Status) Member(name string) Member {
	for _, m := range s.Members {
		if m.Name == name {
			return m
		}
	}
	return Member{}
}

// String is one line for a progress display: "pg1 primary, pg2 standby streaming, pg3 clone".
func (s Status) String() string {
	parts := make([]string, 0, len(s.Members))
	for _, m := range s.Members {
		words := []string{m.Name}
		for _, w := range []string{m.Role, m.State} {
			if w != "" && w != words[len(words)-1] {
				words = append(words, w)
			}
		}
		if m.Streaming && m.State != "streaming" {
			words = append(words, "streaming")
		}
		parts = append(parts, strings.Join(words, " "))
	}
	if len(parts) == 0 {
		return "no members yet"
	}
	return strings.Join(parts, ", ")
}

// Status queries one node. A cluster without a primary is not an error.
func (s *Stack) Status(ctx context.Context, node string) (Status, error) {
	return s.statusViaSocket(ctx, node)
}

// QueryStatus runs `pgquorum status --json` in a node's container.
func QueryStatus(ctx context.Context, node string, c docker.Container) (Status, error) {
	var st Status
	res, err := c.Exec(ctx, "pgquorum", "status", "--json")
	if err != nil {
		return st, err
	}
	if err := json.Unmarshal([]byte(res.Stdout), &st); err != nil {
		return st, fmt.Errorf("ask %s for its status: exit code %d, %s", node, res.Code, firstLine(res.Stderr+res.Stdout))
	}
	return st, nil
}

// AnyStatus queries all nodes at once, and returns the status of the latest epoch that has a primary. A partitioned
// node still reports the old one.
func (s *Stack) AnyStatus(ctx context.Context) (Status, error) { return Latest(ctx, s.nodes, s.Status) }

// Latest is AnyStatus with a custom query function.
func Latest(ctx context.Context, nodes []string, ask func(context.Context, string) (Status, error)) (Status, error) {
	type answer struct {
		st  Status
		err error
	}
	answers := make([]answer, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			st, err := ask(ctx, node)
			answers[i] = answer{st, err}
		})
	}
	wg.Wait()
	var best *Status
	var errs []error
	for _, a := range answers {
		switch {
		case a.err != nil:
			errs = append(errs, a.err)
		case best == nil, a.st.newerThan(*best):
			best = &a.st
		}
	}
	if best == nil {
		return Status{}, errors.Join(errs...)
	}
	return *best, nil
}

// newerThan reports whether s is preferable to o: it has a primary, or a later epoch.
func (s Status) newerThan(o Status) bool {
	if (s.Primary == "") != (o.Primary == "") {
		return s.Primary != ""
	}
	return s.Epoch > o.Epoch
}

// Primary waits until the cluster names a primary.
func (s *Stack) Primary(ctx context.Context) (string, error) {
	var primary string
	err := docker.Wait(ctx, "a primary", func(ctx context.Context) error {
		st, err := s.AnyStatus(ctx)
		if err != nil {
			return err
		}
		if st.Primary == "" {
			return errors.New("no primary: " + st.String())
		}
		primary = st.Primary
		return nil
	})
	return primary, err
}

// WaitRedundant waits until every node streams from the primary. progress receives each status; it may be nil.
func (s *Stack) WaitRedundant(ctx context.Context, progress func(string)) (Status, error) {
	var last Status
	err := docker.Wait(ctx, "all nodes to replicate", func(ctx context.Context) error {
		st, err := s.AnyStatus(ctx)
		if err == nil {
			last, err = st, st.CheckRedundant(len(s.nodes))
		}
		if progress != nil {
			if err != nil && last.Members == nil {
				progress(firstLine(err.Error()))
			} else {
				progress(st.String())
			}
		}
		return err
	})
	return last, err
}

// CheckRedundant returns nil if all nodes but the primary and any witness stream. The status must also report redundancy, unless
// learners make that impossible.
func (s Status) CheckRedundant(nodes int) error {
	streaming, learners := 0, 0
	for _, m := range s.Members {
		if m.Role == "learner" {
			learners++
		}
		if m.Streaming || m.Role == "witness" {
			streaming++
		}
	}
	never := learners > 0 && nodes-learners < 3
	if s.Primary == "" || (!s.Redundant && !never) || streaming < nodes-1 {
		return fmt.Errorf("primary %q, %d of %d standbys stream, redundant: %t (%s)", s.Primary, streaming, nodes-1, s.Redundant, s)
	}
	return nil
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return line
}
