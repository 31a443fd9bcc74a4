// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// TestInspectionTurns: the sessions of a pool, which become idle together, each get a turn.
func TestInspectionTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cc catalogCache
		for i := range 40 {
			if got := cc.nextTurn(); got != time.Duration(i)*routineInspectionPause {
				t.Fatalf("session %d waits for %s", i, got)
			}
		}
	})
}

// TestCatalogPace: slow checks and lasting refusals are repeated less often.
func TestCatalogPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			took time.Duration
			err  error
			want time.Duration
		}{
			{time.Millisecond, nil, catalogInterval},
			{time.Second, nil, catalogPace * time.Second},
			{0, pgsession.Refusal("55P03", "lock timeout"), catalogInterval},
			{0, pgsession.Refusal("53300", "too many connections"), catalogRetryDelay},
		} {
			var r catalogRefresher
			began := time.Now()
			r.claim("app", began)
			r.finish("app", c.took, c.err)
			for begin := false; !begin; begin, _ = r.claim("app", r.dueBefore()) {
				time.Sleep(time.Second)
			}
			if got := time.Since(began); got != c.want {
				t.Errorf("%+v: the next check begins after %s", c, got)
			}
		}
	})
}

// TestCurrentCatalog: a catalog stops deciding about probes when it is overdue, and from the beginning of a change to the next check.
func TestCurrentCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sc sharedCatalog
		r := &sc.refresher
		expect := func(when string, current, checks bool) {
			t.Helper()
			time.Sleep(time.Millisecond)
			isCurrent := sc.current() != nil
			begin, _ := r.claim("app", r.dueOrChangedBefore())
			if _, left := r.awaitable(catalogWait); isCurrent != current || begin != checks || (left > 0) != checks {
				t.Errorf("%s: current: %t, a check begins: %t, and is awaited for %s", when, isCurrent, begin, left)
			}
			if begin {
				sc.store(&pgsession.Catalog{}, time.Now())
				r.finish("app", 0, nil)
			}
			time.Sleep(time.Millisecond)
		}
		expect("at first", false, true)
		expect("after a check", true, false)
		time.Sleep(catalogInterval)
		expect("when the next is due", true, true)
		time.Sleep(2 * catalogInterval)
		expect("when it is overdue", false, true)
		r.beginChange()
		expect("during a change", false, false)
		r.endChange()
		expect("after it", false, true)
		expect("after that check", true, false)
	})
}

// TestLimitsFit: many databases do not make nodes ignore the statistics, on which a switchover relies.
func TestLimitsFit(t *testing.T) {
	set := limitSet{}
	for i := range 200 {
		set.add([]view.GatewayLimit{{Database: fmt.Sprint("<<<<", i/2), Cause: view.LimitUnknownCode, Object: fmt.Sprint(i)}})
	}
	shown, more := set.report()
	if b, _ := json.Marshal(shown); len(shown) == 0 || len(shown)+more != 100 || len(b) > maxStatsBytes/2 {
		t.Errorf("%s, and %d more", b, more)
	}
}
