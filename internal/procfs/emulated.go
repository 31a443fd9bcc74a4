// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"sync"
)

// An image of another architecture runs under an emulator, as PostGIS does on ARM. /proc then shows the emulator's
// command line for every process, and no title. Postgres still writes one: over the copy of its arguments that the
// emulator has made for it. A fork keeps addresses, so the title of each child stands where the postmaster has that
// copy, and is read from the child's memory (PROTOCOL 1.10.d).

// postmasters maps the PID of each registered postmaster to its *postmaster.
var postmasters sync.Map

// RegisterPostmaster lets every Reader find the titles of a postmaster's children even under an emulator. args are
// those after the program's name. The caller calls unregister once the postmaster has exited.
func RegisterPostmaster(pid int, args []string) (unregister func()) {
	p := &postmaster{pid: pid, args: []byte("\x00" + strings.Join(args, "\x00") + "\x00")}
	postmasters.Store(pid, p)
	return func() { postmasters.CompareAndDelete(pid, p) }
}

// CheckTitles returns an error if an emulator hides the titles of a running postmaster's children, and they cannot be
// read from memory either.
func CheckTitles(pid int) error {
	r := NewReader()
	p := r.emulatedPostmaster(pid)
	if p == nil {
		return nil
	}
	// A server that accepts connections has a checkpointer.
	child, err := r.FirstChild(pid, func(title string) bool { return Classify(title) == KindAuxiliary })
	if err != nil || child.PID != 0 {
		return err
	}
	emulator := r.commandName(pid)
	_, cause := p.titleAddresses(emulator)
	return errors.Join(fmt.Errorf("it runs under the emulator %s, which hides the process titles that a failover needs;"+
		" use an image of this machine's architecture", emulator), cause)
}

type postmaster struct {
	pid  int
	args []byte // as they stand in memory, after the program's name

	mu        sync.Mutex
	searched  string // the command name at the last search: a wrapper script may since have executed the real program
	addresses []int64
	err       error
}

// emulatedPostmaster returns the registered postmaster with this PID, if its command line begins with another program.
func (r *Reader) emulatedPostmaster(pid int) *postmaster {
	p, registered := postmasters.Load(pid)
	if !registered {
		return nil
	}
	name := r.commandName(pid)
	if name == "" || strings.Contains(path.Base(name), "postgres") {
		return nil
	}
	return p.(*postmaster)
}

// hiddenTitle returns the title of a child of an emulated postmaster. It is empty for any other process, and for a
// child that has none yet.
func (r *Reader) hiddenTitle(pid int) string {
	child, there := r.Stat(pid)
	if !there {
		return ""
	}
	p := r.emulatedPostmaster(child.Parent)
	if p == nil {
		return ""
	}
	addresses, _ := p.titleAddresses(r.commandName(p.pid)) // CheckTitles reports the error
	memory, err := openMemory(pid)
	if err != nil {
		return ""
	}
	defer memory.Close()
	for _, address := range addresses {
		n, _ := memory.ReadAt(r.buf[:], address) // the stack may end before the buffer is full
		if title := firstArgument(r.buf[:n]); strings.HasPrefix(title, titlePrefix) {
			return title
		}
	}
	return ""
}

// titleAddresses returns the start of each copy of the postmaster's arguments. Only one of them gets the title.
func (p *postmaster) titleAddresses(commandName string) ([]int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.searched != commandName {
		p.searched = commandName
		p.addresses, p.err = findArguments(p.pid, p.args)
	}
	return p.addresses, p.err
}

func openMemory(pid int) (*os.File, error) { return os.Open(fmt.Sprintf("/proc/%d/mem", pid)) }

// findArguments searches the private data of a process for args, and returns the address of the string before each copy.
func findArguments(pid int, args []byte) (addresses []int64, err error) {
	regions, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return nil, err
	}
	memory, err := openMemory(pid)
	if err != nil {
		return nil, err
	}
	defer memory.Close()
	for line := range strings.Lines(string(regions)) {
		var start, end int64
		var permissions string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &start, &end, &permissions); err != nil || permissions != "rw-p" {
			continue // shared memory is large, and the emulator's translated code is executable
		}
		for _, offset := range searchRegion(io.NewSectionReader(memory, start, end-start), args) {
			addresses = append(addresses, start+offset)
		}
	}
	return addresses, nil
}

const (
	searchStep = 1 << 18
	// maxProgramName is the longest path that Linux accepts.
	maxProgramName = 4096
)

// searchRegion returns the offset of the string before each copy of args. It reads in overlapping steps, because a
// region can be larger than all the memory that PID 1 may use.
func searchRegion(region *io.SectionReader, args []byte) (offsets []int64) {
	buffer := make([]byte, maxProgramName+searchStep+len(args)-1)
	for step := int64(0); step < region.Size(); step += searchStep {
		begin := max(0, step-maxProgramName)
		n, _ := region.ReadAt(buffer[:int(step-begin)+searchStep+len(args)-1], begin) // a page may have been unmapped since
		for at := int(step - begin); at < n; at++ {
			i := bytes.Index(buffer[at:n], args)
			if i < 0 {
				break
			}
			at += i
			offsets = append(offsets, begin+int64(bytes.LastIndexByte(buffer[:at], 0)+1))
		}
	}
	return offsets
}
