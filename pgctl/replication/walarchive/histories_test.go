// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"maps"
	"os"
	"reflect"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestHistories(t *testing.T) {
	for mode, want := range map[string]status{"off": statusDone, "on": statusDone, "always": statusReady} {
		h := Histories{Dir: t.TempDir(), Mode: func(context.Context) (string, error) { return mode, nil }}
		if err := os.Mkdir(walDir(h.Dir).path("archive_status"), 0o700); err != nil {
			t.Fatal(err)
		}
		kept, added := []byte("kept\xff\n"), []byte("added\n")
		for _, files := range [][][]byte{{kept}, {[]byte("other"), added, make([]byte, maxHistoryBytes)}} {
			if err := h.Store(t.Context(), cluster.HistoryFiles{First: 2, Files: files}); err != nil {
				t.Fatal(err)
			}
		}
		if got := h.Read(1, 3); !reflect.DeepEqual(got, &cluster.HistoryFiles{First: 2, Files: [][]byte{kept, added}}) {
			t.Errorf("read %+v", got)
		}
		if h.Read(1, 4) != nil || h.Read(4, 5) != nil || h.Read(3, 0) != nil {
			t.Error("read files that are too large, missing or not asked for")
		}
		have, err := walDir(h.Dir).list()
		if !maps.Equal(have, fileStatuses{"00000002.history": want, "00000003.history": want, "00000004.history": want}) {
			t.Errorf("archive_mode=%s: %v, %v", mode, have, err)
		}
	}
}
