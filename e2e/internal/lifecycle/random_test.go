// SPDX-License-Identifier: Apache-2.0

package lifecycle

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/scenario"
)

func TestRandom(t *testing.T) {
	var all strings.Builder
	for seed := range uint64(100) {
		text := Random(seed, 6)
		if _, err := scenario.Parse("random", text); err != nil || text != Random(seed, 6) {
			t.Fatalf("seed %d is invalid or not repeatable: %v\n%s", seed, err, text)
		}
		all.WriteString(text)
	}
	for part := range strings.SplitSeq("witness,from release,with key,replace cluster,bring table back,go back and forth,member remove,pause,rotate-keys --finish,bounce,"+
		"\nmove,overwrite secrets,with async,stray-file,full-disk,own-setting,own-rule,full-pools,lost-store,lost-wal,lost-base,trade sites,lose site,"+
		"own-store,dropped-key,locked-store,lost-rollback,bad-index,log_directory,wrong clock,secret files,restore at,restore-undo,upgrade at,upgrade-undo", ",") {
		if !strings.Contains(all.String(), part) {
			t.Errorf("no seed has %s", part)
		}
	}
}
