// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
)

// txOutcome is an in-doubt transaction, or a sample of the acknowledged ones.
type txOutcome struct {
	id           string
	acknowledged bool
	reported     string // the status that the cluster reported
	xactStatus   string // pg_xact_status of its XID
}

// CommitThroughFaults runs committing clients through a rotation of faults. Acknowledged rows must exist, and the
// status reported for the others must be true. It returns counts by outcome.
func (tc *Cluster) CommitThroughFaults(dsn string, rounds int, faults ...Fault) map[string]int {
	tc.T.Helper()
	_, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "create table if not exists doubt (id text)")
	tc.Must(err)
	ctx, stop := context.WithCancel(tc.Ctx)
	defer stop()
	all := make(chan txOutcome, 100000)
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			again := time.NewTicker(100 * time.Millisecond) // clients that connect all the time would slow a failover down
			defer again.Stop()
			for ctx.Err() == nil {
				if d := tc.commitUntilInDoubt(dsn); d.id != "" {
					all <- d
				}
				<-again.C
			}
		})
	}
	for i := range rounds {
		tc.RunFault(faults[i%len(faults)])
	}
	stop()
	clients.Wait()
	close(all)

	stored, err := tc.SQL(tc.Ctx, tc.PrimaryNode(), "select id from doubt")
	tc.Must(err)
	rows, count := map[string]int{}, map[string]int{}
	for id := range strings.Lines(stored) {
		rows[strings.TrimSpace(id)]++
	}
	for d := range all {
		truth := "not committed"
		if rows[d.id] > 0 {
			truth = "committed"
		}
		if d.reported != truth || (d.acknowledged && truth != "committed") || rows[d.id] > 1 {
			tc.T.Errorf("%s (acknowledged: %t) is reported as %q, and is there %d times", d.id, d.acknowledged, d.reported, rows[d.id])
		}
		if d.acknowledged {
			count["acknowledged"]++
			continue
		}
		count[truth]++
		if d.xactStatus == "committed" && truth != "committed" {
			count["wrong by the number alone"]++
		}
	}
	tc.T.Logf("%d rows; asked for: %v", len(rows), count)
	return count
}

// commitUntilInDoubt commits transactions until one is in doubt, and asks for its status. If none is, it asks about an
// acknowledged one.
func (tc *Cluster) commitUntilInDoubt(dsn string) (d txOutcome) {
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer func() { cancel() }()
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return d
	}
	defer func() { _ = c.Close(ctx) }()
	const many = 300
	for range many {
		// Each transaction has the whole timeout: a kept session lives through several faults.
		cancel()
		ctx, cancel = tc.WithTimeout(HangTimeout)
		if d = commitOnce(ctx, c); !d.acknowledged {
			break
		}
	}
	if d.id == "" {
		return d
	}
	if err := docker.Wait(ctx, "an answer for "+d.id, func(ctx context.Context) (err error) {
		d.reported, err = tc.TransactionStatus(ctx, d.id)
		return err
	}); err != nil {
		d.reported = err.Error()
	}
	id, err := cluster.ParseTransactionID(d.id)
	if err != nil {
		d.reported = err.Error()
		return d
	}
	if c, err := pgx.Connect(ctx, dsn); err == nil {
		_ = c.QueryRow(ctx, fmt.Sprintf("select pg_xact_status('%d')", id.XID)).Scan(&d.xactStatus) // in the future: an error
		_ = c.Close(ctx)
	}
	return d
}

// commitOnce inserts the id of a transaction, and commits it. The id is empty if the session has ended before it had one.
func commitOnce(ctx context.Context, c *pgx.Conn) (d txOutcome) {
	tx, err := c.Begin(ctx)
	if err != nil {
		return d
	}
	if err := tx.QueryRow(ctx, cluster.TransactionSQL).Scan(&d.id); err != nil {
		return txOutcome{}
	}
	if _, err = tx.Exec(ctx, "insert into doubt values ($1)", d.id); err == nil {
		err = tx.Commit(ctx)
	}
	d.acknowledged = err == nil
	return d
}

// TransactionStatus asks the nodes over HTTP, as an application would, and returns the first definite answer.
func (tc *Cluster) TransactionStatus(ctx context.Context, id string) (string, error) {
	last := fmt.Errorf("no node answers")
	for _, n := range tc.Nodes() {
		c, err := tc.Container(ctx, n)
		if err != nil {
			return "", err
		}
		ip, err := c.IP(ctx)
		if err != nil {
			continue
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:%d/transaction/%s", ip, APIPort, id), http.NoBody)
		if err != nil {
			return "", err
		}
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: tc.From.Dial}, Timeout: 5 * time.Second}
		res, err := client.Do(req)
		if err != nil {
			last = err
			continue
		}
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		var output struct{ Transaction string }
		if err := json.Unmarshal(body, &output); err == nil && res.StatusCode == http.StatusOK {
			return output.Transaction, nil
		}
		last = fmt.Errorf("%s: %d %s", n, res.StatusCode, body)
	}
	return "", last
}
