// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/sql"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
)

const someTransaction = "0/1517210-725-ab5d9044-1bdf-4202-896f-75e68e777938"

// scriptedNode records requests, and ends each with the same outcome. Its message fits none of them.
type scriptedNode struct {
	outcome cluster.Outcome
	view    *view.View
	took    chan cluster.Request
}

const misleadingMessage = "To do it: the answer" + cluster.NothingDoneSuffix

func (n scriptedNode) View() *view.View { return n.view }

func (n scriptedNode) Request(_ context.Context, r cluster.Request) (cluster.Response, error) {
	n.took <- r
	return cluster.Response{OK: n.outcome == cluster.OutcomeDone, Outcome: n.outcome, Msg: misleadingMessage}, nil
}

func (n scriptedNode) expect(t *testing.T, call string, want cluster.Request) {
	t.Helper()
	select {
	case got := <-n.took:
		if time.UnixMilli(got.At).Sub(time.UnixMilli(want.At)).Abs() < time.Hour { // +2h depends on when it is parsed
			got.At = want.At
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the node got %+v %+v, want %+v %+v", call, got, got.Config, want, want.Config)
		}
	default:
		t.Errorf("%s: the node got no request", call)
	}
}

// TestEveryInterface sends the examples of each command through the command line, HTTP and SQL. All three must make the
// same request, and report its outcome whatever the message says.
func TestEveryInterface(t *testing.T) {
	for outcome, httpCode := range map[cluster.Outcome]int{
		cluster.OutcomeDone: 200, cluster.OutcomeRefused: 412, cluster.OutcomeFailed: 503, cluster.OutcomeUnknown: 503,
	} {
		t.Run(string(outcome), func(t *testing.T) {
			t.Parallel()
			n := scriptedNode{outcome, newSingleAgent().View(), make(chan cluster.Request, 100)}
			options := api.Options{Node: n, Token: "token", Log: slog.New(slog.DiscardHandler)}
			program, port, session := serveLocalSocket(t, options), api.NewHTTP(options), connectToSQL(t, options)
			for _, s := range command.All() {
				if s.Op == cluster.OpAcceptSecret || s.Op == cluster.OpLeave { // they need a node's secret or volume
					continue
				}
				if s.Build == nil || s.Op == cluster.OpVerify { // that one asks each node, and takes its result from the status
					continue
				}
				called := map[string]bool{}
				for _, e := range s.Examples {
					line := string(s.Op) + " " + e.Args
					_, words, _ := findCommand(shellWords(t, line))
					args, errParse := s.Parse(words, time.Now())
					want, err := s.Request(args)
					if err = errors.Join(errParse, err); err != nil {
						t.Fatalf("%s: %v", line, err)
					}
					if s.Has(command.Wait) { // this node shows no progress
						line += " --wait=false"
					} else if s.Has(command.NoWait) {
						line += " --no-wait"
					}
					if code, out := program(shellWords(t, line)...); (code == exitOK) != (outcome == cluster.OutcomeDone) || !strings.Contains(out, misleadingMessage) {
						t.Errorf("%s: code %d: %s", line, code, out)
					}
					n.expect(t, line, want)
					if s.Route != "" {
						checkHTTP(t, port, httpRequest(s, args, want), want, outcome, httpCode)
						n.expect(t, "over HTTP, "+line, want)
					}
					for _, f := range s.Functions {
						if call, fits := sqlCall(s, f, args); fits {
							if ok, message := awaitSQL(t, session, call); ok != (outcome == cluster.OutcomeDone) || !strings.Contains(message, misleadingMessage) {
								t.Errorf("%s: %s", call, message)
							}
							called[f.Suffix] = true
							n.expect(t, call, want)
						}
					}
				}
				if len(called) != len(s.Functions) {
					t.Errorf("%s needs an example for each SQL function, and has them for %v", s.Op, called)
				}
			}
		})
	}
}

// literal returns an argument as a program would send it.
func literal(p command.Param, a command.Args) string {
	if p.Kind == command.KindTime {
		return time.UnixMilli(a.Number(p)).UTC().Format(time.RFC3339Nano)
	}
	return a.Text(p)
}

func httpRequest(s command.Spec, a command.Args, r cluster.Request) *http.Request {
	body := map[string]any{}
	for _, p := range s.Params {
		switch kind, _ := p.Kind.Types(); {
		case p.NotInBody:
		case kind == "boolean":
			body[p.Key()] = a.Bool(p)
		case !a.Given(p):
		case p.List:
			body[p.Key()] = a.List(p)
		case kind == "integer":
			body[p.Key()] = a.Number(p)
		default:
			body[p.Key()] = literal(p, a)
		}
	}
	method, path, _ := strings.Cut(strings.Replace(s.Route, "ID", r.Transaction, 1), " ")
	switch { // Patroni's conventions
	case r.Cancel:
		method = http.MethodDelete
	case r.Op == cluster.OpSwitchover:
		body["leader"] = "a"
	case r.Op == cluster.OpRestart, r.Op == cluster.OpReload:
		body["all"] = r.Target == ""
	case r.Op == cluster.OpConfigSet:
		body = map[string]any{"postgresql": map[string]any{"parameters": r.Config.Set}}
	}
	text, _ := json.Marshal(body)
	request := httptest.NewRequest(method, "https://a"+path, bytes.NewReader(text))
	request.Header.Set("Authorization", "Bearer token")
	return request
}

func checkHTTP(t *testing.T, port http.Handler, request *http.Request, r cluster.Request, outcome cluster.Outcome, code int) {
	t.Helper()
	switch {
	case code == http.StatusOK && r.At != 0:
		code = http.StatusAccepted
	case code == http.StatusPreconditionFailed && r.Cancel:
		code = http.StatusNotFound
	case code != http.StatusOK && r.Op == cluster.OpTransaction:
		code = http.StatusServiceUnavailable
	}
	if request.Method == http.MethodPatch { // it would wait for a version that this node never makes
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		request = request.WithContext(ended)
	}
	w := httptest.NewRecorder()
	port.ServeHTTP(w, request)
	var got status.Outcome
	err := json.Unmarshal(w.Body.Bytes(), &got)
	if err != nil || w.Code != code || request.Method == http.MethodPost && got.Outcome != string(outcome) {
		t.Errorf("%s %s: code %d, want %d: %s", request.Method, request.URL.Path, w.Code, code, w.Body)
	}
}

// sqlCall returns the call of a function, if that can express the arguments.
func sqlCall(s command.Spec, f command.Function, a command.Args) (call string, fits bool) {
	for _, p := range s.Params {
		implied := f.Implies != nil && f.Implies.Name == p.Name
		if a.Given(p) && !p.NotInBody && !implied && !(command.Spec{Params: f.Params}).Has(p) || len(a.List(p)) > 1 {
			return "", false
		}
	}
	values := make([]string, len(f.Params))
	for i, p := range f.Params {
		if values[i] = "null"; a.Given(p) {
			values[i] = "'" + literal(p, a) + "'"
		}
	}
	fits = a.Require(f.Params) == nil && (f.Implies == nil && !a.Bool(command.Cancel) || f.Implies != nil && a.Bool(*f.Implies))
	return s.FunctionName(f) + "(" + strings.Join(values, ", ") + ")", fits
}

func awaitSQL(t *testing.T, session *pgconn.PgConn, call string) (ok bool, message string) {
	for {
		results, err := session.Exec(t.Context(), "select operation, state, message from "+call).ReadAll()
		if err != nil {
			return false, err.Error()
		}
		row := results[0].Rows[0]
		if state := string(row[1]); state != "running" {
			return state == "done", string(row[2])
		}
		call = "operation('" + string(row[0]) + "')"
	}
}

func connectToSQL(t *testing.T, o api.Options) *pgconn.PgConn {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ln, err := sql.Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	go sql.New(o, nil).Serve(t.Context(), ln)
	session, err := pgconn.Connect(t.Context(), "user=postgres port=5432 host="+dir)
	if err != nil {
		t.Fatal(err)
	}
	return session
}
