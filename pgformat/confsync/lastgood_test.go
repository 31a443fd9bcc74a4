// SPDX-License-Identifier: Apache-2.0

package confsync

import (
	"fmt"
	"testing"
)

func settingsOf(text string) Settings { return filesOf(disk{"/data/postgresql.conf": text}).Settings() }

func needsRestart(name string) bool { return name != "jit" }

func TestFallbacks(t *testing.T) {
	for text, want := range map[string]string{
		"port = 1 # same":                      "",
		"port = 1\nwhat is this":               "[] true; ",
		"port = 2\nhuge_pages = on\njit = off": "[huge_pages] false; [port] false; [huge_pages port] false; [huge_pages jit port] false; [] true; ",
	} {
		got := ""
		for _, step := range settingsOf(text).Fallbacks(settingsOf("port = 1"), nil, needsRestart) {
			got += fmt.Sprintf("%v %t; ", step.Edits.Names(), step.Substitute)
		}
		if got != want {
			t.Errorf("%q: got %s", text, got)
		}
	}
}

func TestPendingSettingIsNotGood(t *testing.T) {
	got := settingsOf("port = 2\nhuge_pages = on\njit = off").InEffect(settingsOf("port = 1"), needsRestart)
	if !got.Same(settingsOf("port = 1\njit = off")) {
		t.Errorf("%+v", got)
	}
}

func TestOverrideIsNotGood(t *testing.T) {
	s := filesOf(disk{"/data/postgresql.auto.conf": "fsync = off\nwal_level = minimal\njit = off"}).Settings()
	if got := s.InEffect(s, needsRestart).Shared; len(got) != 1 || got[other] != "off" {
		t.Error(got)
	}
}

func TestSyntaxErrorKeepsFormerValue(t *testing.T) {
	former := settingsOf("x = 'former'")
	for value, valid := range map[string]bool{
		"0.0.0.0": false, "8 MB": false, "1.5GB": false, "/tmp": false, "a.b": false, "*": false,
		"8MB": true, "-1": true, "0x1F": true, "1.5e-3": true, "Europe/Berlin": true, "TLSv1.2": true, "en_US.UTF-8": true, "'#/x'": true, "caf\xe9": true,
	} {
		f := filesOf(disk{"/data/postgresql.conf": "X=" + value + " # it's\r\n"})
		if bad := f.Repair(former.Shared); (len(bad) == 0) != valid || f.Settings().Same(former) == valid {
			t.Errorf("%s: %q", value, f.Changed)
		}
	}
}
