// SPDX-License-Identifier: Apache-2.0

package pgsession

import "testing"

// TestCompare: a driver that assumes other escaping rules than the new server has would allow SQL injection.
func TestCompare(t *testing.T) {
	s := NewSession()
	play(s, "> S= standard_conforming_strings on | > S= server_version 18.1")
	if toClient, differs := s.CompareParameters(map[string]string{"standard_conforming_strings": "on", "server_version": "18.2"}); differs != "" || summarize(toClient) != "S server_version 18.2" {
		t.Errorf("%q differs; the client receives %q", differs, summarize(toClient))
	}
	if _, differs := s.CompareParameters(map[string]string{"standard_conforming_strings": "off"}); differs != "standard_conforming_strings" {
		t.Errorf("another escaping is accepted (%q)", differs)
	}
}

// TestLocalSetting: a setting that a driver knows of, and that ends with its transaction, does not end the session with
// it.
func TestLocalSetting(t *testing.T) {
	s := NewSession()
	s.SetParameters(map[string]string{"search_path": "public"})
	play(s, "Q begin | > C | > Z T | Q set local search_path to a | > C | > S= search_path a | > Z T | Q insert"+thenShutdown)
	if v := s.ServerLost(); summarize(v.Tell) != "40001, ZE" {
		t.Fatalf("the client gets %q", summarize(v.Tell))
	}
	if toClient, differs := s.CompareParameters(map[string]string{"search_path": "public"}); differs != "" || summarize(toClient) != "S search_path public" {
		t.Errorf("%q differs; the client receives %q", differs, summarize(toClient))
	}
	play(s, "> S= search_path b | Q select 1 | > C | > Z I")
	if _, differs := s.CompareParameters(map[string]string{"search_path": "public"}); differs != "search_path" {
		t.Errorf("another search_path is accepted (%q)", differs)
	}
}
