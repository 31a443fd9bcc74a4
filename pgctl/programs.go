// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

// Data can be run only by its own major version of Postgres, but a user upgrades by changing the image. So each node
// saves a kit, a copy of its image's Postgres binaries, on its volume. A newer image runs the old data from that kit
// until the cluster is upgraded. This file chooses between the image's programs and a kit's.

// kitCache remembers the kits that have been seen to run in this image.
type kitCache struct {
	mu      sync.Mutex
	byMajor map[int]kit.Programs
}

func (c *kitCache) get(major int) (kit.Programs, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	programs, ok := c.byMajor[major]
	return programs, ok
}

func (c *kitCache) put(major int, programs kit.Programs) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byMajor == nil {
		c.byMajor = map[int]kit.Programs{}
	}
	c.byMajor[major] = programs
}

// dataMajor is the major version of the data; 0: there is none.
func (p *Postgres) dataMajor() int {
	if s, started, stopRequested := p.supervisor.state(); started && !stopRequested {
		return s.major
	}
	return kit.DataMajor(p.opt.DataDir)
}

// major is the version of the server that runs on the data, or will. It can change while we run: an upgrade replaces
// the data.
func (p *Postgres) major() int { return cmp.Or(p.dataMajor(), p.imageMajor) }

// Majors are the major versions of the Postgres in the image and of the data.
func (p *Postgres) Majors() (image, data int) { return p.imageMajor, p.dataMajor() }

// programsFor returns the programs for data of a major version: the image's own, or those that an older image has left
// on the volume (PROTOCOL 20.2).
func (p *Postgres) programsFor(major int) (kit.Programs, error) {
	if major == p.imageMajor || major == 0 {
		return kit.Programs{Bin: p.opt.BinDir}, nil
	}
	found, ok := p.kits.get(major)
	if ok {
		return found, nil
	}
	if major > p.imageMajor {
		return found, fmt.Errorf("the data is from Postgres %d, this image has %d, which cannot read it: start the image of %d again", major, p.imageMajor, major)
	}
	found, err := kit.Find(p.opt.StateDir, major)
	if err == nil {
		_, err = p.probeMajor(found) // it may need another C library or CPU
	}
	if err != nil && !errors.Is(err, kit.ErrNone) {
		return found, fmt.Errorf("the data is from Postgres %d, this image has %d, and cannot run the saved binaries: go back to the image of %[1]d (%[3]w)", major, p.imageMajor, err)
	}
	if err != nil {
		return found, fmt.Errorf("the data is from Postgres %d, this image has %d, and cannot run %d: start the image of %d until the node serves, which saves its binaries on the volume (%w)",
			major, p.imageMajor, major, major, err)
	}
	p.kits.put(major, found)
	return found, nil
}

// findProgram returns the path of a Postgres program, and the installation that it belongs to. Only some programs must
// match the version of the data.
func (p *Postgres) findProgram(name string) (path string, of kit.Programs, err error) {
	of = kit.Programs{Bin: p.opt.BinDir}
	if kit.HasProgram(name) {
		of, err = p.programsFor(p.dataMajor())
	}
	return filepath.Join(of.Bin, name), of, err
}

// probeMajor runs postgres --version and returns the major version.
func (p *Postgres) probeMajor(of kit.Programs) (int, error) {
	out, err := p.runTool(context.Background(), toolSpec{name: filepath.Join(of.Bin, "postgres"), args: []string{"--version"}, env: of.Environ(p.env)})
	if err != nil {
		return 0, err
	}
	return kit.ParseMajor(out)
}
