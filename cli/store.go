// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/store"
)

// Store returns the command for a store operation, or nil.
func Store(o cluster.Operation) func(context.Context, Call) int {
	return map[cluster.Op]func(context.Context, Call) int{
		"store put": storePut, "store get": storeGet, "store delete": storeDelete, "store list": storeList, "store watch": storeWatch,
	}[o.Op]
}

// storePut stores a value under a key.
func storePut(ctx context.Context, c Call) int {
	q, absent, ttl := url.Values{}, false, time.Duration(0)
	rest, code, done := c.parseRequired("store put KEY VALUE", 2, func(fs *flag.FlagSet) {
		fs.BoolVar(&absent, "if-absent", false, "only if there is no such key")
		fs.Func("if-version", "only if the key has this version", setParameter(q, "if_version"))
		fs.DurationVar(&ttl, "ttl", 0, "delete the key after this time; 0: never")
	})
	if done {
		return code
	}
	if absent && q.Has("if_version") {
		fmt.Fprintln(c.Stderr, "pgquorum store put: give --if-absent or --if-version, not both")
		return exitUsage
	}
	if absent {
		q.Set("if_version", "0")
	}
	if ttl != 0 {
		q.Set("ttl", ttl.String())
	}
	q.Set("key", rest[0])
	var e store.Entry
	if err := c.store(ctx, http.MethodPut, q, rest[1], &e); err != nil {
		return c.fail(err)
	}
	fmt.Fprintln(c.Stdout, e.Version)
	return exitOK
}

// storeDelete deletes a key.
func storeDelete(ctx context.Context, c Call) int {
	q := url.Values{}
	rest, code, done := c.parseRequired("store delete KEY", 1, func(fs *flag.FlagSet) {
		fs.Func("if-version", "only if the key has this version", setParameter(q, "if_version"))
	})
	if done {
		return code
	}
	q.Set("key", rest[0])
	if err := c.store(ctx, http.MethodDelete, q, nil, &store.Entry{}); err != nil {
		return c.fail(err)
	}
	return exitOK
}

// storeGet prints a value.
func storeGet(ctx context.Context, c Call) int {
	return readStore(ctx, c, "store get KEY", "key", store.Entry{}, func(e store.Entry) { fmt.Fprintln(c.Stdout, e.Value) })
}

// storeList lists keys.
func storeList(ctx context.Context, c Call) int {
	return readStore(ctx, c, "store list PREFIX", "prefix", []store.Entry{}, func(all []store.Entry) {
		for _, e := range all {
			c.printEntry(e)
		}
	})
}

// readStore runs a command that reads into out. name is the parameter that its argument becomes.
func readStore[T any](ctx context.Context, c Call, usage, name string, out T, show func(T)) int {
	q, newest, asJSON := url.Values{}, false, false
	rest, code, done := c.parseRequired(usage, 1, func(fs *flag.FlagSet) {
		jsonFlag(&asJSON)(fs)
		fs.BoolVar(&newest, "linearizable", false, "read the cluster's current state, not this node's possibly stale copy")
	})
	if done {
		return code
	}
	if newest {
		q.Set("linearizable", "1")
	}
	q.Set(name, rest[0])
	if err := c.store(ctx, http.MethodGet, q, nil, &out); err != nil {
		return c.fail(err)
	}
	if asJSON {
		return printJSON(c, out, exitOK)
	}
	show(out)
	return exitOK
}

// storeWatch lists keys, and then each one that changes.
func storeWatch(ctx context.Context, c Call) int {
	var asJSON bool
	rest, code, done := c.parseRequired("store watch PREFIX", 1, func(fs *flag.FlagSet) {
		fs.BoolVar(&asJSON, "json", false, "print one line of JSON for each key")
	})
	if done {
		return code
	}
	q := url.Values{"watch": {"1"}, "prefix": {rest[0]}}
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
		if !asJSON {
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
		if quoted := strconv.QuoteRune(r); unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			out.WriteString(quoted[1 : len(quoted)-1])
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// parseRequired is parse for a command whose positional arguments are all required.
func (c Call) parseRequired(usage string, all int, define func(*flag.FlagSet)) (rest []string, code int, done bool) {
	rest, code, done = c.parse(usage, all, define)
	if !done && len(rest) < all {
		fmt.Fprintf(c.Stderr, "usage: pgquorum %s\n", usage)
		return nil, exitUsage, true
	}
	return rest, code, done
}

func setParameter(q url.Values, name string) func(string) error {
	return func(v string) error { q.Set(name, v); return nil }
}

// store sends a store request, and decodes the result.
func (c Call) store(ctx context.Context, method string, q url.Values, in, out any) error {
	_, err := c.client().call(ctx, method, status.PathStore+"?"+q.Encode(), in, out)
	return err
}
