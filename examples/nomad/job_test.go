// SPDX-License-Identifier: Apache-2.0

// Package nomad checks the job of this directory. It is a module of its own, so that the product does not depend on Nomad.
package nomad

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"
)

// TestJob: the file can be parsed, and Nomad's API knows each block and attribute in it, at its place.
func TestJob(t *testing.T) {
	const name = "pgquorum.nomad.hcl"
	src, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for _, wrong := range check(t, name, string(src)) {
		t.Error(wrong)
	}
	for _, c := range []struct{ old, new string }{
		{"max_parallel ", "max_parallels "}, {"update {", "updates {"}, {"count          = 3", "count { }"}, {"lost_after", "after_loss"}, {"port \"raft\" {", "prot \"raft\" {"},
	} {
		broken := strings.Replace(string(src), c.old, c.new, 1)
		if broken == string(src) || len(check(t, name, broken)) == 0 {
			t.Errorf("%q in place of %q is not found", c.new, c.old)
		}
	}
}

func check(t *testing.T, name, src string) (wrong []string) {
	t.Helper()
	f, diags := hclsyntax.ParseConfig([]byte(src), name, hcl.InitialPos)
	if diags.HasErrors() {
		return []string{diags.Error()}
	}
	jobs := 0
	for _, b := range f.Body.(*hclsyntax.Body).Blocks {
		switch b.Type {
		case "job":
			jobs++
			wrong = append(wrong, compare(b.Body, reflect.TypeFor[api.Job]())...)
		case "locals":
		default:
			wrong = append(wrong, b.TypeRange.String()+": no such block: "+b.Type)
		}
	}
	if jobs != 1 {
		wrong = append(wrong, "there must be one job")
	}
	return wrong
}

// compare finds what a struct of the API has no field for.
func compare(body *hclsyntax.Body, of reflect.Type) (wrong []string) {
	for of.Kind() == reflect.Pointer || of.Kind() == reflect.Slice || of.Kind() == reflect.Map {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct {
		return nil // names that the user chooses, as in env and config
	}
	blocks := map[string]reflect.Type{} // of each field; nil: it is an attribute
	for f := range of.Fields() {
		name, kind, _ := strings.Cut(f.Tag.Get("hcl"), ",")
		if kind == "block" {
			blocks[name] = f.Type
		} else if name != "" {
			blocks[name] = nil
		}
	}
	for name, a := range body.Attributes {
		if is, known := blocks[name]; !known || is != nil {
			wrong = append(wrong, a.NameRange.String()+": "+of.Name()+" has no attribute "+name)
		}
	}
	for _, b := range body.Blocks {
		is := blocks[b.Type]
		if is == nil {
			wrong = append(wrong, b.TypeRange.String()+": "+of.Name()+" has no block "+b.Type)
			continue
		}
		wrong = append(wrong, compare(b.Body, is)...)
	}
	return wrong
}
