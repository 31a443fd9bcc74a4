// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// The JSON body of a command over HTTP. Package command describes the parameters of each command once, for the command
// line, SQL and HTTP, so there is no struct to decode them into. Each is checked for its JSON type, and passed on as
// text. Clients written for Patroni send further fields, which patronibody.go handles.

// readBody parses a body, which may be empty. It rejects unknown fields: a misspelt candidate must not promote an
// arbitrary node.
func readBody(w http.ResponseWriter, r *http.Request, limit int64, into any) error {
	b, err := readAtMost(w, r, limit)
	if err != nil || len(bytes.TrimSpace(b)) == 0 {
		return err
	}
	return decodeStrictly(b, into)
}

func decodeStrictly(b []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return fmt.Errorf("parse the request: %w", err)
	}
	return nil
}

func readAtMost(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		err = fmt.Errorf("%w: the limit is %s", err, bytesize.Format(limit))
	}
	return b, err
}

// requestOf converts the body of a POST. The command's parameters are taken out of it, and the rest must be Patroni's.
func requestOf(s command.Spec, body jsonObject, v *view.View) (cluster.Request, error) {
	fields := jsonObject{} // in lower case, because encoding/json ignores the case of the other keys too
	for key, raw := range body {
		fields[strings.ToLower(key)] = raw
	}
	s, err := patroniSpec(s, fields)
	if err != nil {
		return cluster.Request{}, err
	}
	a := command.Args{}
	for _, p := range bodyParams(s) {
		if err := addField(a, p, fields[p.Key()]); err != nil {
			return cluster.Request{}, fmt.Errorf("%s: %w", p.Key(), err)
		}
		delete(fields, p.Key())
	}
	rest, _ := json.Marshal(fields) // it was JSON before
	extra := patroniFieldsOf(s.Op)
	if err := decodeStrictly(rest, extra); err != nil {
		return cluster.Request{}, err
	}
	if err := extra.apply(s, a, v); err != nil {
		return cluster.Request{}, err
	}
	return s.Request(a)
}

func bodyParams(s command.Spec) []command.Param {
	return slices.DeleteFunc(slices.Clone(s.Params), func(p command.Param) bool { return p.NotInBody })
}

// isBlank reports whether a field is left out. Generated clients send null or "" for that.
func isBlank(raw json.RawMessage) bool {
	return raw == nil || string(raw) == "null" || string(raw) == `""`
}

func addField(a command.Args, p command.Param, raw json.RawMessage) error {
	kind, _ := p.Kind.Types()
	// An empty string stands for "left out" only where a string is expected. Elsewhere it has the wrong type.
	if isBlank(raw) && (string(raw) != `""` || (kind == "string" && !p.List)) {
		return nil
	}
	items := []json.RawMessage{bytes.Clone(raw)}
	if p.List && json.Unmarshal(raw, &items) != nil {
		return errors.New("must be an array")
	}
	for _, item := range items {
		text := string(item)
		if jsonKind(text) != kind || (kind == "string" && json.Unmarshal(item, &text) != nil) {
			return errors.New("must be of type " + kind)
		}
		if err := a.Add(p, text); err != nil {
			return err
		}
	}
	return nil
}

// jsonKind returns the type of a valid JSON value, or "" if no parameter has that type.
func jsonKind(value string) string {
	switch value[0] {
	case '"':
		return "string"
	case 't', 'f':
		return "boolean"
	case 'n', '[', '{':
		return ""
	}
	return "integer"
}
