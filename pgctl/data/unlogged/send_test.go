// SPDX-License-Identifier: Apache-2.0

package unlogged

import (
	"bufio"
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// TestLateSample: a link that is too slow for the sample does not pass for one that has just made it.
func TestLateSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perSecond = 1 << 20
		near, far := net.Pipe()
		go func() {
			r := bufio.NewReader(far)
			_, err := r.ReadBytes('\n')
			if err == nil {
				_, err = io.WriteString(far, "{}\n")
			}
			for tick := time.Tick(time.Second / 16); err == nil; <-tick {
				_, err = io.CopyN(io.Discard, r, perSecond/16)
			}
		}()
		dial := func(context.Context) (net.Conn, error) { return near, nil }
		took, err := timeSample(t.Context(), dial, offer{Files: []file{{"base/1/0", sampleBytes}}})
		if want := sampleBytes / perSecond * time.Second; err != nil || took < want*3/4 || took > want {
			t.Errorf("the sample counts as %s, and would take %s: %v", took, want, err)
		}
		time.Sleep(time.Second) // of the bubble's clock: the receiver ends at its next tick
	})
}
