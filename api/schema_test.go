// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
)

const schemaFile = "../docs/reference/openapi.json"

// schemaNames are the published names of schemas whose Go type is called otherwise. Generated clients rely on them.
var schemaNames = map[string]string{"transactionStatus": "Fate", "CommandBody": "Order"}

type object = map[string]any

// documents are the responses of the GET endpoints other than the health checks.
var documents = map[string]struct {
	is   any
	says string
}{
	"/status":           {status.Doc{}, "The cluster as this node sees it."},
	"/verdict":          {verdict.Verdict{}, "The top of the status page, for people."},
	"/trends":           {trendDoc{}, "Commits, lag and free space in the last hour, as this node saw them."},
	"/patroni":          {patroniNode{}, "This node, in Patroni's format."},
	"/cluster":          {patroniMembers{}, "The members, in Patroni's format."},
	"/history":          {[][]any{}, "Timeline switches, in Patroni's format: timeline, LSN, reason, time, new primary."},
	"/config":           {patroniConfig{}, "The cluster's configuration, in Patroni's format. 503 and an Outcome until it is replicated."},
	"/transaction/{id}": {transactionStatus{}, "Whether a transaction was committed."},
}

// privateDocuments are those that need the token. byNode: they take ?node=.
var privateDocuments = map[string]struct {
	is     any
	byNode bool
	says   string
}{
	"/config/show":    {cluster.NodeConfig{}, true, "The configuration of a node, with the source of each value."},
	"/config/diff":    {[]status.Difference{}, false, "What differs between the data nodes."},
	"/config/history": {[]status.ConfigVersion{}, false, "The versions of the configuration, oldest first."},
	"/hba/list":       {cluster.NodeFile{}, true, "The rules in a node's pg_hba.conf."},
}

// patchSchema describes what parseConfigPatch accepts.
func patchSchema() object {
	closed := func(properties object) object {
		return object{"type": "object", "properties": properties, "additionalProperties": false}
	}
	lines := object{"type": "string"}
	return closed(object{"pause": object{"type": []string{"boolean", "null"}}, "postgresql": closed(object{
		"parameters": object{"type": "object", "description": "Null resets a setting.", "additionalProperties": object{"type": []string{"string", "number", "boolean", "null"}}},
		"pg_hba":     object{"type": "array", "items": lines, "description": "Replaces all rules."},
		"pg_ident":   object{"type": []string{"array", "null"}, "items": lines, "description": "Replaces all rules."},
	})})
}

// addOperatorPaths adds what needs the token.
func (m schemaBuilder) addOperatorPaths(paths object) {
	private := func(says string, answer any, body object) object {
		o := object{"description": says, "security": []any{object{"token": []any{}}}, "responses": m.answer(answer)}
		if body != nil {
			o["requestBody"] = object{"content": object{"application/json": object{"schema": body}}}
		}
		return o
	}
	for path, d := range privateDocuments {
		get := private(d.says, d.is, nil)
		if d.byNode {
			get["parameters"] = []any{object{"name": "node", "in": "query", "description": "Default: the node that is asked.", "schema": object{"type": "string"}}}
		}
		paths[path] = object{"get": get}
	}
	paths["/config"].(object)["patch"] = private("Change the configuration in one version, and return it. A failure returns an Outcome.", patroniConfig{}, patchSchema())
	for _, s := range command.All() {
		path, posted := strings.CutPrefix(s.Route, "POST ")
		if !posted {
			continue
		}
		item := object{"post": private("Command: "+s.Help+".", status.Outcome{}, m.bodySchema(s))}
		if s.Has(command.Cancel) {
			item["delete"] = private("Command: pgquorum "+string(s.Op)+" --cancel.", status.Outcome{}, nil)
		}
		paths[path] = item
	}
}

// bodyNames are the published names of bodies without fields of Patroni. Any other command extends that of its patroniFields.
var bodyNames = map[cluster.Op]string{
	cluster.OpRotateKeys: "RotateKeysBody", cluster.OpConfigReset: "ResetBody", cluster.OpConfigRollback: "RollbackBody",
	cluster.OpHBAAdd: "RuleBody", cluster.OpHBARemove: "RuleBody",
}

func (m schemaBuilder) bodySchema(s command.Spec) object {
	name := cmp.Or(bodyNames[s.Op], filepath.Base(m.schema(reflect.TypeOf(patroniFieldsOf(s.Op)).Elem())["$ref"].(string)))
	if m.defs[name] == nil {
		m.defs[name] = m.fields(reflect.TypeFor[struct{}]())
	}
	properties := m.defs[name].(object)["properties"].(object)
	for _, p := range bodyParams(s) {
		kind, _ := p.Kind.Types()
		field := object{"type": kind}
		if p.List {
			field = object{"type": "array", "items": field}
		}
		if field["description"] = "For " + string(s.Op) + ": " + p.Help + "."; properties[p.Key()] == nil {
			properties[p.Key()] = field
		}
	}
	return object{"$ref": "#/components/schemas/" + name}
}

// TestSchema writes docs/reference/openapi.json from the Go types and their comments, and validates real responses against it.
func TestSchema(t *testing.T) {
	m := schemaBuilder{notes: comments(t, ".", "status", "../cluster/store", "verdict"), defs: object{}}
	for name, note := range comments(t, "../cluster") {
		if strings.HasPrefix(name, "Problem.") {
			m.notes[name] = note
		}
	}
	paths := object{}
	for path, d := range documents {
		paths[path] = object{"get": object{"description": d.says, "responses": m.answer(d.is)}}
	}
	for path := range checks() {
		paths[path] = object{"get": object{"description": "Health check: 200 if it passes, 503 if not.", "responses": m.answer(patroniNode{})}}
	}
	m.addOperatorPaths(paths)
	paths["/store"] = m.storePaths(t)
	paths["/transaction/{id}"].(object)["parameters"] = []any{object{"name": "id", "in": "path", "required": true, "schema": object{"type": "string"}}}
	golden(t, schemaFile, indented(t, object{
		"openapi": "3.1.0", "info": object{"title": "pgquorum", "version": "1", "description": "See api.md#http. Generated from the types in api/; do not edit: go test ./api -run TestSchema -rewrite"},
		"paths": paths, "components": object{"schemas": m.defs, "securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}}},
	}))

	page, err := os.ReadFile("../docs/reference/api.md")
	for path := range paths {
		if !strings.Contains(string(page), "`"+path+"`") {
			t.Errorf("docs/reference/api.md lacks %s (%v)", path, err)
		}
	}
	text, err := os.ReadFile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Paths      map[string]object
		Components struct{ Schemas object }
	}
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	for _, s := range situations() {
		h := NewHTTP(Options{Node: &fakeNode{view: s.view, request: func(context.Context, cluster.Request) (cluster.Response, error) {
			return cluster.Response{OK: true, Msg: "committed"}, nil
		}}, Port: 8008, Token: apiToken, Config: nodeConfig})
		for path, item := range file.Paths {
			get, ok := item["get"].(object)
			if !ok || path == "/config" && Status(s.view).Config == nil {
				continue
			}
			var got any
			w := serveRequest(h, http.MethodGet, strings.ReplaceAll(path, "{id}", someTransaction))
			if _, private := privateDocuments[path]; private {
				w = asOperator(t, h, "GET "+path, "")
			}
			if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
				t.Fatalf("%s: %s: %v", s.name, path, err)
			}
			want := get["responses"].(object)["default"].(object)["content"].(object)["application/json"].(object)["schema"].(object)
			if err := validate(file.Components.Schemas, want, got); err != nil {
				t.Errorf("%s: %s%v", s.name, path, err)
			}
		}
	}
	for _, wrong := range []string{`{"ok": 1, "message": "", "duration_ms": 0}`, `{"ok": true, "message": ""}`, `{"ok": true, "message": "", "duration_ms": 0, "more": 1}`} {
		var got any
		if err := json.Unmarshal([]byte(wrong), &got); err != nil || validate(file.Components.Schemas, object{"$ref": "#/components/schemas/Outcome"}, got) == nil {
			t.Errorf("%s passes for an outcome (%v)", wrong, err)
		}
	}
}

// comments finds the comment of each field of a struct, by Type.Field.
func comments(t *testing.T, dirs ...string) map[string]string {
	out := map[string]string{}
	for _, dir := range dirs {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				s, ok := n.(*ast.TypeSpec)
				if !ok {
					return true
				}
				if fields, ok := s.Type.(*ast.StructType); ok {
					for _, f := range fields.Fields.List {
						for _, id := range f.Names {
							out[s.Name.Name+"."+id.Name] = strings.Join(strings.Fields(f.Doc.Text()+f.Comment.Text()), " ")
						}
					}
				}
				return false
			})
		}
	}
	return out
}

// schemaBuilder builds JSON schemas from Go types.
type schemaBuilder struct {
	notes map[string]string
	defs  object
}

func (m schemaBuilder) answer(of any) object {
	return object{"default": object{"description": "", "content": object{"application/json": object{"schema": m.schema(reflect.TypeOf(of))}}}}
}

func (m schemaBuilder) schema(t reflect.Type) object {
	switch t.Kind() {
	case reflect.Pointer:
		return object{"anyOf": []any{m.schema(t.Elem()), object{"type": "null"}}}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Float64:
		return object{"type": "number"}
	case reflect.String:
		return object{"type": "string"}
	case reflect.Slice:
		return object{"type": "array", "items": m.schema(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": m.schema(t.Elem())}
	case reflect.Interface:
		return object{}
	case reflect.Struct:
		name := cmp.Or(schemaNames[t.Name()], strings.ToUpper(t.Name()[:1])+t.Name()[1:])
		if m.defs[name] == nil {
			m.defs[name] = object{} // it may hold itself
			m.defs[name] = m.fields(t)
		}
		return object{"$ref": "#/components/schemas/" + name}
	default:
		return object{"type": "integer"}
	}
}

func (m schemaBuilder) fields(t reflect.Type) object {
	properties, required := object{}, []string{}
	for f := range t.Fields() {
		if !f.IsExported() {
			continue
		}
		name, rest, _ := strings.Cut(f.Tag.Get("json"), ",")
		of := f.Type
		if rest != "" && of.Kind() == reflect.Pointer {
			of = of.Elem() // it is absent, and never null
		}
		p := m.schema(of)
		if note := m.notes[t.Name()+"."+f.Name]; note != "" {
			p["description"] = note
		}
		properties[name] = p
		if rest == "" {
			required = append(required, name)
		}
	}
	return object{"type": "object", "properties": properties, "required": required}
}

// validate validates a value against a schema of schemaBuilder.
func validate(defs, schema object, v any) error {
	if ref, ok := schema["$ref"].(string); ok {
		return validate(defs, defs[ref[strings.LastIndex(ref, "/")+1:]].(object), v)
	}
	if either, ok := schema["anyOf"].([]any); ok {
		if validate(defs, either[1].(object), v) == nil {
			return nil
		}
		return validate(defs, either[0].(object), v)
	}
	is := map[reflect.Kind]string{reflect.Bool: "boolean", reflect.String: "string", reflect.Float64: "integer", reflect.Slice: "array", reflect.Map: "object", reflect.Invalid: "null"}[reflect.ValueOf(v).Kind()]
	if want := schema["type"]; want != nil && want != is && (want != "number" || is != "integer") {
		return fmt.Errorf(" is %s, not %s: %v", is, want, v)
	}
	switch v := v.(type) {
	case []any:
		for i, item := range v {
			if err := validate(defs, schema["items"].(object), item); err != nil {
				return fmt.Errorf("[%d]%w", i, err)
			}
		}
	case object:
		properties, _ := schema["properties"].(object)
		required, _ := schema["required"].([]any)
		for _, name := range required {
			if _, ok := v[name.(string)]; !ok {
				return fmt.Errorf(" lacks %s", name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(v)) {
			of, ok := properties[name].(object)
			if !ok {
				of, ok = schema["additionalProperties"].(object)
			}
			if !ok {
				return fmt.Errorf(" has %s, which the schema lacks", name)
			}
			if err := validate(defs, of, v[name]); err != nil {
				return fmt.Errorf(".%s%w", name, err)
			}
		}
	}
	return nil
}
