// SPDX-License-Identifier: Apache-2.0

package pgsession

import "testing"

func TestLoadsLibraries(t *testing.T) {
	for parameter, want := range map[string]bool{
		"options\x00-c work_mem=1MB": false, "options\x00--Session-Preload-Libraries=a": true, "local_preload_libraries\x00a": true,
	} {
		if got := (&Client{startupMessage: []byte(parameter)}).LoadsLibraries(); got != want {
			t.Errorf("%q: %t", parameter, got)
		}
	}
}
