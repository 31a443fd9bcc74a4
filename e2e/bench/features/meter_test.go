// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package features

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const sampleInterval = 40 * time.Millisecond

// usage is what a container's cgroup has used.
type usage struct {
	cpu    float64 // seconds since its start
	memory float64 // bytes, without the page cache
}

// runningContainers lists the cgroups, because asking Docker that often would slow the job. Their places differ with the
// version of cgroups and Docker's driver.
func runningContainers() map[string]string {
	dirs := map[string]string{}
	for _, pattern := range []string{"memory/docker/*/", "memory/system.slice/docker-*/", "docker/*/", "system.slice/docker-*/"} {
		files, _ := filepath.Glob("/sys/fs/cgroup/" + pattern + "memory.stat")
		for _, file := range files {
			dir := filepath.Dir(file)
			dirs[strings.TrimSuffix(strings.TrimPrefix(filepath.Base(dir), "docker-"), ".scope")] = dir
		}
	}
	return dirs
}

// readUsage reads both versions of cgroups. A container that has just ended has used nothing.
func readUsage(dir string) usage {
	u := usage{cpu: sumOf(dir+"/cpu.stat", "usage_usec") / 1e6, memory: sumOf(dir+"/memory.stat", "anon", "rss", "shmem")}
	if text, err := os.ReadFile(strings.Replace(dir, "/memory/", "/cpuacct/", 1) + "/cpuacct.usage"); err == nil {
		nanoseconds, _ := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
		u.cpu = nanoseconds / 1e9
	}
	return u
}

func sumOf(file string, keys ...string) (sum float64) {
	text, _ := os.ReadFile(file)
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), " "); slices.Contains(keys, key) {
			n, _ := strconv.ParseFloat(value, 64)
			sum += n
		}
	}
	return sum
}

// samples is the usage of containers over time, by their IDs.
type samples []map[string]usage

func (s *samples) take(wanted func(id string) bool) {
	now := map[string]usage{}
	for id, dir := range runningContainers() {
		if wanted(id) {
			now[id] = readUsage(dir)
		}
	}
	*s = append(*s, now)
}

// total returns the CPU time of these containers since the first sample, and their peak of memory.
func (s samples) total(ids []string) (sum usage) {
	for i, now := range s {
		var memory float64
		for _, id := range ids {
			memory += now[id].memory
			before := s[max(0, i-1)][id].cpu
			if restarted := now[id].cpu < before; restarted {
				before = 0
			}
			sum.cpu += now[id].cpu - before
		}
		sum.memory = max(sum.memory, memory)
	}
	return sum
}

// measure runs a job. The peak of disk space is the project's size before it, plus the most that the file system of the
// volumes has grown: to walk the directories meanwhile would slow the job.
func (p *project) measure(job job) Cost {
	own, running := p.containers(), runningContainers()
	ownOrNew := func(id string) bool { return slices.Contains(own, id) || running[id] == "" }
	size, usedBefore := p.size(), p.usedOnDisk()
	var seen samples
	var growth float64
	sample := func() {
		seen.take(ownOrNew)
		growth = max(growth, p.usedOnDisk()-usedBefore)
	}
	sample()
	p.began = time.Now()
	took := repeatDuring(sample, func() time.Duration { return job(p) })
	sample()
	used := seen.total(slices.Compact(slices.Sorted(slices.Values(slices.Concat(own, p.containers())))))
	if used.memory == 0 {
		p.T.Fatal("the containers' cgroups are not in /sys/fs/cgroup: Docker must run on this machine")
	}
	return Cost{Seconds: took.Seconds(), CPU: used.cpu, Memory: used.memory, Disk: size + growth}
}

func repeatDuring(sample func(), run func() time.Duration) time.Duration {
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for tick := time.Tick(sampleInterval); ; sample() {
			select {
			case <-stop:
				return
			case <-tick:
			}
		}
	}()
	defer func() {
		close(stop)
		<-stopped
	}()
	return run()
}

func (p *project) containers() []string {
	return strings.Fields(p.Sh("docker ps -aq --no-trunc -f label=com.docker.compose.project=" + p.Name))
}

// size is the space of the project's volumes and directory. A file may vanish while du reads.
func (p *project) size() float64 {
	size, err := strconv.ParseFloat(p.Sh(fmt.Sprintf("{ du -scB1 . %s/%s_* 2>/dev/null || :; } | tail -1 | cut -f1", p.volumes, p.Name)), 64)
	if err != nil {
		p.T.Fatal(err)
	}
	return size
}

// usedOnDisk is the used space of the file systems that have the volumes and the project's directory.
func (p *project) usedOnDisk() (used float64) {
	var last unix.Fsid
	for _, dir := range []string{p.volumes, p.Dir} {
		var fs unix.Statfs_t
		if unix.Statfs(dir, &fs) == nil && (used == 0 || fs.Fsid != last) {
			used, last = used+float64(fs.Blocks-fs.Bfree)*float64(fs.Bsize), fs.Fsid
		}
	}
	return used
}

// awaitQuiet waits for the end of what a project does in the background, such as archiving. That would slow the next job, also
// of the other project.
func (p *project) awaitQuiet() {
	const window, mostOfOneCPU = 100 * time.Millisecond, 0.2
	own := p.containers()
	isOwn := func(id string) bool { return slices.Contains(own, id) }
	err := docker.Wait(harness.Deadline(p.T, 10*time.Minute), "the project to be quiet", func(context.Context) error {
		var seen samples
		seen.take(isOwn)
		<-time.After(window) // the measured time itself
		seen.take(isOwn)
		share := seen.total(own).cpu / window.Seconds()
		return harness.ErrorIf(share > mostOfOneCPU, fmt.Sprintf("it uses %.2f CPUs", share))
	})
	if err != nil {
		p.T.Fatal(err)
	}
	unix.Sync()
}
