// SPDX-License-Identifier: Apache-2.0

package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestSpecs(t *testing.T) {
	seen := map[string]bool{}
	once := func(name string) {
		if seen[name] {
			t.Errorf("%s is there twice", name)
		}
		seen[name] = true
	}
	for _, s := range All() {
		once("command " + string(s.Op))
		if s.Route != "" {
			once(s.Route)
		}
		if s.Help == "" || len(s.Examples) == 0 || s.Build != nil && !s.Has(Timeout) {
			t.Errorf("%s needs Help and an example, and Timeout if it makes a request", s.Op)
		}
		for _, p := range s.Flags() {
			once(string(s.Op) + " --" + p.FlagName())
			if _, err := p.Kind.parse(p.Default); p.Default != "" && err != nil || p.Help == "" || (p.Placeholder == "") != (p.Kind == KindBool) {
				t.Errorf("%s --%s needs Help, a Placeholder for its value, and no invalid Default", s.Op, p.FlagName())
			}
		}
		for _, f := range s.Functions {
			once("function " + s.FunctionName(f))
			if i := slices.IndexFunc(f.Params, func(p Param) bool { return !s.Has(p) }); i >= 0 {
				t.Errorf("%s takes %s, which its command lacks", s.FunctionName(f), f.Params[i].Name)
			}
		}
	}
}

func TestParse(t *testing.T) {
	for line, want := range map[string]string{
		"k v":                               "k v 0s false",
		"-ttl 1s k --if-absent v":           "k v 1s true",
		"k v --ttl=1s --ttl=2s":             "k v 2s false",
		"k v --if-absent --if-absent=false": "k v 0s false",
		"- -1":                              "- -1 0s false",
		"ttl=1 a=b":                         "ttl=1 a=b 0s false",
		"-- --ttl -x --ttl 1s":              "--ttl -x 1s false",
		"k v --":                            "k v 0s false",
		"k":                                 "give the value",
		"k v w":                             `unexpected argument "w"`,
		"k -x":                              "flag provided but not defined: -x",
		"k v --ttl":                         "flag needs an argument: --ttl",
		"k v --ttl 5":                       `invalid value "5" for flag --ttl: give a duration such as 30s, 5m or 2h`,
		"k -h":                              ErrHelp.Error(),
	} {
		a, err := Named("store put").Parse(strings.Fields(line), time.Now())
		got := fmt.Sprint(a.Text(Key), " ", a.Text(Value), " ", a.Duration(TTL), " ", a.Bool(IfAbsent))
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("store put %s: %s, want %s", line, got, want)
		}
	}
}

func TestDefaultIsNotGiven(t *testing.T) {
	if a, err := Named(cluster.OpRestart).Parse(nil, time.Now()); err != nil || a.Given(Timeout) || a.Duration(Timeout) != time.Hour {
		t.Errorf("%v, %v", a, err)
	}
}
