// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/store"
)

// The commands of the cluster's key-value store, which is in the raft log and so works while Postgres is down. Each is
// one HTTP request to the node in this container. A write gives the key a version, on which a later one can be
// conditional; version 0 stands for a key that does not exist.

// storePut stores a value under a key.
func storePut(ctx context.Context, c Call) int {
	a, code, done := c.parse("store put")
	if done {
		return code
	}
	if a.Bool(command.IfAbsent) && a.Given(command.IfVersion) {
		return c.usageError(command.Named("store put"), errors.New("give --if-absent or --if-version, not both"))
	}
	var e store.Entry
	if err := c.store(ctx, http.MethodPut, storeQuery(a), a.Text(command.Value), &e); err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, e.Version)
	return exitOK
}

// storeDelete deletes a key.
func storeDelete(ctx context.Context, c Call) int {
	a, code, done := c.parse("store delete")
	if done {
		return code
	}
	if err := c.store(ctx, http.MethodDelete, storeQuery(a), nil, &store.Entry{}); err != nil {
		return c.fail(err)
	}
	return exitOK
}

// storeGet prints a value.
func storeGet(ctx context.Context, c Call) int {
	return readStore(ctx, c, "store get", store.Entry{}, func(e store.Entry) { fmt.Fprintln(c.Stdout, e.Value) })
}

// storeList lists keys.
func storeList(ctx context.Context, c Call) int {
	return readStore(ctx, c, "store list", []store.Entry{}, func(all []store.Entry) {
		for _, e := range all {
			c.printEntry(e)
		}
	})
}

// readStore runs a command that reads into out.
func readStore[T any](ctx context.Context, c Call, name cluster.Op, out T, show func(T)) int {
	a, code, done := c.parse(name)
	if done {
		return code
	}
	if err := c.store(ctx, http.MethodGet, storeQuery(a), nil, &out); err != nil {
		return c.fail(err)
	}
	if a.Bool(command.JSON) {
		return printJSON(c, out, exitOK)
	}
	show(out)
	return exitOK
}

// storeWatch lists keys, and then each one that changes.
func storeWatch(ctx context.Context, c Call) int {
	a, code, done := c.parse("store watch")
	if done {
		return code
	}
	q := url.Values{"watch": {"1"}, "prefix": {a.Text(command.Prefix)}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://node"+status.PathStore+"?"+q.Encode(), nil)
	if err != nil {
		return c.fail(err)
	}
	client := c.client()
	res, err := client.http.Do(req)
	if err != nil {
		return c.fail(client.describeError(err))
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		var refusal status.Outcome
		_ = json.NewDecoder(res.Body).Decode(&refusal) // without a message, report the code
		return c.fail(errors.New(escapeControls(cmp.Or(refusal.Message, "ask the node: "+res.Status))))
	}
	for in := json.NewDecoder(res.Body); ; {
		var e store.Entry
		switch err := in.Decode(&e); {
		case ctx.Err() != nil:
			return exitOK
		case errors.Is(err, io.EOF):
			return c.fail(errors.New("the node has stopped"))
		case err != nil:
			return c.fail(client.describeError(err))
		}
		if !a.Bool(command.JSON) {
			c.printEntry(e)
		} else if err := json.NewEncoder(c.Stdout).Encode(e); err != nil {
			return c.fail(fmt.Errorf("print JSON: %w", err))
		}
	}
}

func (c Call) printEntry(e store.Entry) {
	fmt.Fprintf(c.Stdout, "%d\t%s\t%s\n", e.Version, escapeControls(e.Key), escapeControls(e.Value))
}

// escapeControls keeps an entry on its line, and its text from driving the terminal. --json and store get are exact.
func escapeControls(text string) string {
	var out strings.Builder
	for _, r := range text {
		quoted := strconv.QuoteRune(r)
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			out.WriteString(quoted[1 : len(quoted)-1])
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// storeQuery returns the arguments as the query of /store.
func storeQuery(a command.Args) url.Values {
	q := url.Values{}
	for _, p := range []command.Param{command.Key, command.IfVersion} {
		if a.Given(p) {
			q.Set(p.Name, a.Text(p))
		}
	}
	if !a.Given(command.Key) {
		q.Set("prefix", a.Text(command.Prefix))
	}
	if a.Bool(command.IfAbsent) {
		q.Set("if_version", "0")
	}
	if a.Bool(command.Linearizable) {
		q.Set("linearizable", "1")
	}
	if ttl := a.Duration(command.TTL); ttl != 0 {
		q.Set("ttl", ttl.String())
	}
	return q
}

// store sends a store request, and decodes the result.
func (c Call) store(ctx context.Context, method string, q url.Values, in, out any) error {
	_, err := c.client().call(ctx, method, status.PathStore+"?"+q.Encode(), in, out)
	return err
}
