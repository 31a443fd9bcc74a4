// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"slices"
)

// runJobs runs jobs and their builds, and prints a line for each.
func runJobs(ctx context.Context, w io.Writer, o options, jobs []job, finished func(result)) []result {
	queue := withBuilds(jobs)
	fmt.Fprintf(w, "seed %d; the logs are in %s\n", o.seed, logDir)
	done := 0
	return pool{
		size:    map[load]int{alone: 1, oneCPU: min(o.jobs, runtime.NumCPU()), waiting: o.jobs},
		execute: func(j job) result { return execute(ctx, o, j) },
		finished: func(r result) {
			done++
			printResult(w, r, done, len(queue))
			finished(r)
		},
	}.run(ctx, queue)
}

// withBuilds adds each build that the jobs need, once. Jobs that share the pool get all their builds before the first of them.
func withBuilds(jobs []job) []job {
	var queue, sharing []job
	var add func(builds []job)
	add = func(builds []job) {
		for _, b := range builds {
			if !slices.ContainsFunc(queue, func(j job) bool { return j.name == b.name }) {
				add(b.after)
				queue = append(queue, b)
			}
		}
	}
	for i, j := range jobs {
		if i > 0 && (j.load == alone || j.load != jobs[i-1].load) {
			queue, sharing = append(queue, sharing...), nil
		}
		add(j.after)
		sharing = append(sharing, j)
	}
	return append(queue, sharing...)
}

// A pool starts jobs in their order, as many at once as their load allows.
type pool struct {
	size     map[load]int
	execute  func(job) result
	finished func(result)
}

func (p pool) run(ctx context.Context, queue []job) []result {
	var results []result
	running, failed, ended := map[string]load{}, map[string]bool{}, make(chan result)
	collect := func() {
		r := <-ended
		delete(running, r.Job)
		if ctx.Err() == nil { // an interrupted job has neither passed nor failed
			failed[r.Job] = r.Failed > 0
			results = append(results, r)
			p.finished(r)
		}
	}
	for _, j := range queue {
		for !p.admits(j, running) {
			collect()
		}
		if ctx.Err() != nil {
			break
		}
		running[j.name] = j.load
		if slices.ContainsFunc(j.after, func(b job) bool { return failed[b.name] }) {
			go func() { ended <- result{Job: j.name, Failed: 1, blocked: true} }()
		} else {
			go func() { ended <- p.execute(j) }()
		}
	}
	for len(running) > 0 {
		collect()
	}
	if left := len(queue) - len(results); left > 0 {
		results = append(results, failure("interrupted", fmt.Sprintf("%d of %d jobs did not finish", left, len(queue))))
	}
	return results
}

func (p pool) admits(j job, running map[string]load) bool {
	for name, l := range running {
		if l != j.load || slices.ContainsFunc(j.after, func(b job) bool { return b.name == name }) {
			return false
		}
	}
	return len(running) < p.size[j.load]
}
