// SPDX-License-Identifier: Apache-2.0

package nomad

import (
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"
)

const (
	jobFile    = "pgquorum.nomad.hcl"
	volumeFile = "pgquorum.volume.hcl"
	secretsDir = "/secrets" // NOMAD_SECRETS_DIR in a container
)

// spec is a block of a job or volume specification, as it reads on one machine.
type spec struct {
	t    *testing.T
	body *hclsyntax.Body
	vars *hcl.EvalContext
}

func readSpec(t *testing.T, file, machine string) spec {
	t.Helper()
	src, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	f, diags := hclsyntax.ParseConfig(src, file, hcl.InitialPos)
	if diags.HasErrors() {
		t.Fatal(diags)
	}
	object := func(name string, v cty.Value) cty.Value { return cty.ObjectVal(map[string]cty.Value{name: v}) }
	s := spec{t, f.Body.(*hclsyntax.Body), &hcl.EvalContext{Variables: map[string]cty.Value{
		"NOMAD_SECRETS_DIR": cty.StringVal(secretsDir),
		"attr":              object("unique", object("hostname", cty.StringVal(machine))),
	}}}
	locals := map[string]cty.Value{}
	for _, b := range s.blocks("locals") {
		for name := range b.body.Attributes {
			locals[name] = b.value(name)
		}
	}
	s.vars.Variables["local"] = cty.ObjectVal(locals)
	return s
}

func (s spec) blocks(kind string, labels ...string) (found []spec) {
	for _, b := range s.body.Blocks {
		if b.Type == kind && (len(labels) == 0 || slices.Equal(b.Labels, labels)) {
			found = append(found, spec{s.t, b.Body, s.vars})
		}
	}
	return found
}

// block returns the only block of a kind.
func (s spec) block(kind string, labels ...string) spec {
	s.t.Helper()
	found := s.blocks(kind, labels...)
	if len(found) != 1 {
		s.t.Fatalf("%s: %d blocks %s %q, want one", s.body.SrcRange, len(found), kind, labels)
	}
	return found[0]
}

func (s spec) value(name string) cty.Value {
	s.t.Helper()
	v, diags := s.body.Attributes[name].Expr.Value(s.vars)
	if diags.HasErrors() {
		s.t.Fatal(diags)
	}
	return v
}

// list returns the elements of an attribute, or its only value. A missing attribute has none.
func (s spec) list(name string) (texts []string) {
	s.t.Helper()
	if s.body.Attributes[name] == nil {
		return nil
	}
	values := []cty.Value{s.value(name)}
	if values[0].CanIterateElements() {
		values = values[0].AsValueSlice()
	}
	for _, v := range values {
		text, err := convert.Convert(v, cty.String)
		if err != nil {
			s.t.Fatalf("%s: %v", name, err)
		}
		texts = append(texts, text.AsString())
	}
	return texts
}

// text returns an attribute, or "" if it is missing.
func (s spec) text(name string) string {
	s.t.Helper()
	return append(s.list(name), "")[0]
}

// TestVolume: Nomad's API knows the volume's attributes, and it is the volume that the job asks for, on the job's machines.
func TestVolume(t *testing.T) {
	volume, job := readSpec(t, volumeFile, "pg1"), readSpec(t, jobFile, "pg1")
	for name := range volume.body.Attributes {
		known := name == "type" // the command line reads it
		for f := range reflect.TypeFor[api.HostVolume]().Fields() {
			known = known || f.Tag.Get("hcl") == name
		}
		if !known {
			t.Errorf("a host volume has no attribute %s", name)
		}
	}
	for _, wrong := range compare(volume.block("constraint").body, reflect.TypeFor[api.Constraint]()) {
		t.Error(wrong)
	}
	asked, offered := job.block("job").block("group", "pg").block("volume"), volume.block("capability")
	for _, c := range [][2]string{
		{volume.text("type"), asked.text("type")},
		{volume.text("name"), asked.text("source")},
		{offered.text("access_mode"), asked.text("access_mode")},
		{offered.text("attachment_mode"), asked.text("attachment_mode")},
		{volume.block("constraint").text("operator"), api.ConstraintSetContainsAny},
		{volume.block("constraint").text("value"), job.block("locals").text("nodes")},
	} {
		if c[0] == "" || c[0] != c[1] {
			t.Errorf("the volume has %q, want %q", c[0], c[1])
		}
	}
}

// TestShutdownDelay: without one, `nomad job validate` warns of a group that has a service.
func TestShutdownDelay(t *testing.T) {
	for _, group := range readSpec(t, jobFile, "pg1").block("job").blocks("group") {
		if len(group.blocks("service")) > 0 && group.text("shutdown_delay") == "" {
			t.Errorf("%s: no shutdown_delay", group.body.SrcRange)
		}
	}
}
