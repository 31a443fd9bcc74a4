// SPDX-License-Identifier: Apache-2.0

package unlogged

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A transfer has four parts: the sender's offer, the receiver's answer, the bytes of all files in the order of the offer, and a
// second answer once they are on disk. The offer and the answers are one line of JSON each.

// offer describes a copy.
type offer struct {
	Origin origin           `json:"origin"` // zero: this is a trial, whose files are deleted at once
	ID     uint64           `json:"id"`     // identifies the contents to the gateways (PROTOCOL 16.13.a); zero: not known
	Files  []file           `json:"files"`
	Needs  map[string]int64 `json:"needs"` // bytes in each database directory; in a trial, those of the real copy

	isLinked bool // the files are this node's own
}

// origin is the shutdown that has left the files.
type origin struct {
	System cluster.SystemID `json:"system"`
	End    cluster.Position `json:"end"`
}

type file struct {
	Path string `json:"path"` // relative to the data directory
	Size int64  `json:"size"`
}

type answer struct {
	Error string `json:"error,omitempty"`
}

const bufferSize = 1 << 18

// Dial connects to the Stage.Receive of another node.
type Dial func(context.Context) (net.Conn, error)

// survey returns an offer of the present files, without an origin. Those that a running server drops meanwhile are left out.
func survey(dataDir string) (offer, error) {
	paths, err := pages.UnloggedFiles(dataDir)
	if err != nil {
		return offer{}, err
	}
	o := offer{Needs: map[string]int64{}}
	for _, path := range paths {
		info, err := os.Stat(filepath.Join(dataDir, path))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return offer{}, err
		}
		o.Files = append(o.Files, file{path, info.Size()})
		o.Needs[filepath.Dir(path)] += info.Size()
	}
	return o, nil
}

// shutdownOf fails unless the data is that of a primary which was shut down. After a crash, the files are garbage.
func shutdownOf(dataDir string) (origin, error) {
	if _, isShutDown := wal.BranchPoint(dataDir); !isShutDown {
		return origin{}, errors.New("postgres was not shut down")
	}
	end, control, err := wal.EndOfDirectory(dataDir)
	return origin{control.SystemID, end.Position}, err
}

// Send gives another node the copy of a primary that was shut down. It returns when that node has it on disk.
func Send(ctx context.Context, dial Dial, dataDir string, id uint64) error {
	o, err := survey(dataDir)
	if err != nil {
		return err
	}
	o.ID = id
	o.Origin, err = shutdownOf(dataDir)
	if err != nil {
		return err
	}
	return transfer(ctx, dial, o, func() {}, func(f file) (io.ReadCloser, error) { return os.Open(filepath.Join(dataDir, f.Path)) })
}

// A trial times two samples: many small files, each of which costs an fsync, and a large one.
const (
	sampleFiles = 32
	sampleBytes = 16 << 20
	sampleLimit = 2 * time.Second
	answerLimit = 5 * time.Second // for the connection and the answer to the offer
)

// Cost is what a copy would take. It is zero if there is nothing to copy.
type Cost struct {
	Bytes int64
	Time  time.Duration
}

// Try finds out, while the primary still runs, whether another node would accept the copy, and how long that would take.
func Try(ctx context.Context, dial Dial, dataDir string) (Cost, error) {
	o, err := survey(dataDir)
	if err != nil || len(o.Files) == 0 {
		return Cost{}, err
	}
	var cost Cost
	var fullest string // the samples go where most of the copy would
	for dir, bytes := range o.Needs {
		cost.Bytes += bytes
		if bytes >= o.Needs[fullest] {
			fullest = dir
		}
	}
	small := make([]file, min(len(o.Files), sampleFiles))
	for i := range small {
		small[i] = file{filepath.Join(fullest, strconv.Itoa(i)), pages.Size}
	}
	large := file{filepath.Join(fullest, "0"), min(cost.Bytes, sampleBytes)}
	for _, sample := range []struct {
		files []file
		times float64 // so much more has the copy
	}{
		{small, float64(len(o.Files)) / float64(len(small))},
		{[]file{large}, float64(cost.Bytes) / float64(max(large.Size, 1))},
	} {
		took, err := timeSample(ctx, dial, offer{Files: sample.files, Needs: o.Needs})
		if err != nil {
			return cost, err
		}
		cost.Time += time.Duration(float64(took) * sample.times)
	}
	return cost, nil
}

// timeSample judges a sample that is accepted, and does not arrive in time, by the part that was sent.
func timeSample(ctx context.Context, dial Dial, o offer) (time.Duration, error) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := time.AfterFunc(answerLimit, cancel)
	defer limit.Stop()
	var acceptedAt time.Time
	accepted := func() {
		acceptedAt = time.Now()
		limit.Reset(sampleLimit)
	}
	var size int64
	for _, f := range o.Files {
		size += f.Size
	}
	noise := &io.LimitedReader{R: rand.NewChaCha8([32]byte{}), N: size} // a file system may compress
	err := transfer(limited, dial, o, accepted, func(file) (io.ReadCloser, error) { return io.NopCloser(noise), nil })
	if isLate := !acceptedAt.IsZero() && limited.Err() != nil && ctx.Err() == nil; isLate {
		return time.Duration(float64(sampleLimit) * float64(max(size, 1)) / float64(max(size-noise.N, 1))), nil
	}
	return time.Since(acceptedAt), err
}

func transfer(ctx context.Context, dial Dial, o offer, accepted func(), open func(file) (io.ReadCloser, error)) error {
	c, err := dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	answers := json.NewDecoder(c)
	if err := json.NewEncoder(c).Encode(o); err != nil {
		return err
	}
	if err := readAnswer(answers); err != nil {
		return err
	}
	accepted()
	if err := writeFiles(c, o.Files, open); err != nil {
		return err
	}
	return readAnswer(answers)
}

func writeFiles(to io.Writer, files []file, open func(file) (io.ReadCloser, error)) error {
	w := bufio.NewWriterSize(to, bufferSize)
	for _, f := range files {
		r, err := open(f)
		if err != nil {
			return err
		}
		_, err = io.CopyN(w, r, f.Size)
		if err = errors.Join(err, r.Close()); err != nil {
			return fmt.Errorf("send %s: %w", f.Path, err)
		}
	}
	return w.Flush()
}

func readAnswer(from *json.Decoder) error {
	var a answer
	if err := from.Decode(&a); err != nil {
		return fmt.Errorf("wait for the answer: %w", err)
	}
	if a.Error != "" {
		return errors.New(a.Error)
	}
	return nil
}
