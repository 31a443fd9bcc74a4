// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestTrendsKeepGaps(t *testing.T) {
	var now time.Duration
	trends, v := Trends{Clock: func() time.Duration { return now }}, onPrimary()
	v.Local.DiskFree, v.Local.Senders[0].Flush = 9, end-7
	const rate, lag, free = `"commits_per_s":2.5,`, `"lag_bytes":{"pg2":7,"pg3":0},`, `"disk_free_bytes":{"pg1":9}`
	for _, step := range []struct {
		name   string
		change func()
		want   string
	}{
		{"first", func() {}, lag + free},
		{"second", func() {}, rate + lag + free},
		{"idle", func() { v.Local.NextXID -= 25 }, `"commits_per_s":0,` + lag + free},
		{"the node was suspended", func() { now += time.Minute }, `"gap":true,` + lag + free},
		{"stale", func() { v.Local.Stale.Poll = true }, free},
		{"fresh again", func() { v.Local.Stale.Poll = false }, lag + free},
		{"a node is silent", func() { v.Peers[0].StatusAge = time.Minute }, rate + `"lag_bytes":{"pg3":0},` + free},
		{"a failover", func() { v.State.Epochs[1].Epoch++ }, `"lag_bytes":{"pg3":0},` + free},
	} {
		now += trendInterval
		v.Local.NextXID += 25
		step.change()
		trends.record(v)
		all := trends.document().Samples
		if got, err := json.Marshal(all[len(all)-1]); err != nil || string(got) != `{"age_ms":0,`+step.want+"}" {
			t.Errorf("%s: %s, %v", step.name, got, err)
		}
	}
}

func TestTrendsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		o := Options{Node: &fakeNode{view: onPrimary()}, Trends: &Trends{Clock: func() time.Duration { return time.Since(began) }}}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour+time.Second)
		defer cancel()
		o.Trends.Run(ctx, o.Node, time.After)
		var d trendDoc
		err := json.Unmarshal(serveRequest(NewHTTP(o), http.MethodGet, "/trends").Body.Bytes(), &d)
		if err != nil || len(d.Samples) != 360 || len(o.Trends.readings) != maxSamples {
			t.Errorf("%d samples of %d readings, %v", len(d.Samples), len(o.Trends.readings), err)
		}
	})
}
