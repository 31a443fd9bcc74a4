// SPDX-License-Identifier: Apache-2.0

package warmup

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestBatchesHoldEachBlockOnce(t *testing.T) {
	want := map[string]bool{}
	var file strings.Builder
	file.WriteString("<<0>>\n7,1663,1,0,1\n")
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(3 * batchBlocks) {
		for _, line := range []string{fmt.Sprint("5,1663,10,0,", i), fmt.Sprint("5,1663,10,2,", i+i/100)} {
			want[line] = true
			file.WriteString(line + "\n")
		}
	}
	all, err := readBlocks(strings.NewReader(file.String()))
	if err != nil {
		t.Fatal(err)
	}
	batches := 0
	for batch := range all[5].batches() {
		batches++
		for _, r := range batch {
			for block := r.First; block <= r.Last; block++ {
				line := fmt.Sprintf("5,%d,%d,%d,%d", r.Tablespace, r.Filenode, r.Fork, block)
				if !want[line] {
					t.Fatalf("%s is not cached, or comes twice", line)
				}
				delete(want, line)
			}
		}
	}
	if len(want) > 0 || batches != 6 {
		t.Errorf("%d batches lack %d blocks", batches, len(want))
	}
}

func TestTruncatedList(t *testing.T) {
	if _, err := readBlocks(strings.NewReader("<<1>>\n5,1663")); err == nil {
		t.Error("it was accepted")
	}
}
