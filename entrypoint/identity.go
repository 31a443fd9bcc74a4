// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/durable"
)

// Raft is only safe if a member never forgets what it has stored. Two things identify a volume and its history for
// that:
//
//   - The incarnation is a random raft id, made with the state directory. A wiped volume is thus a different member.
//   - A boot is one start of PID 1, with a number and a random id, which the node registers in the replicated state.
//     The volume lists its boots since the last one that it knows to be registered. An older copy of the volume cannot
//     name the boot that the cluster has, so peers refuse it. A counter alone would catch up after enough restarts.

// Files of this package in the state directory.
const (
	identityFile = "identity.json"
	bootFile     = "boot"
	lockFile     = "lock"
)

// identity identifies the state directory and this run of PID 1 (PROTOCOL 1.3, 1.7).
type identity struct {
	incarnation  cluster.Incarnation
	boot         cluster.Boot   // counts the starts; on disk before anything else happens
	boots        []cluster.Boot // from the last one known to be registered up to this one
	kernelBootID string         // unsynced writes survive until it changes
	fresh        bool           // the incarnation was just created
	path         string         // of the list of boots
}

// identityJSON is the format of identity.json. The incarnation is hexadecimal, because JSON numbers lose bits.
type identityJSON struct {
	Incarnation string `json:"incarnation"`
	Role        string `json:"role,omitempty"` // none: a data node
}

// loadIdentity reads the identity, creates it at the first start, and records this boot. An incarnation never changes
// its role: peers rely on that.
func loadIdentity(state, role string) (id identity, err error) {
	id.incarnation, id.fresh, err = loadIncarnation(state, role)
	if err != nil {
		return identity{}, fmt.Errorf("take identity: %w", err)
	}
	id.path = filepath.Join(state, bootFile)
	if id.boots, err = recordBoot(state, id.fresh); err != nil {
		return identity{}, fmt.Errorf("take identity: %w", err)
	}
	id.boot = id.boots[len(id.boots)-1]
	kernel, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return identity{}, fmt.Errorf("take identity: read the machine's boot id: %w", err)
	}
	id.kernelBootID = strings.TrimSpace(string(kernel))
	return id, nil
}

func loadIncarnation(state, role string) (inc cluster.Incarnation, fresh bool, err error) {
	path := filepath.Join(state, identityFile)
	raw, err := os.ReadFile(path)
	switch {
	case err == nil:
		inc, was, err := parseIdentity(raw)
		switch {
		case err != nil:
			err = fmt.Errorf("%s is damaged: %w%s", path, err, identityFix)
		case was != role:
			err = fmt.Errorf("%w: its volume was created with PGQUORUM_ROLE=%s, not with %s%s", errEnvironment, was, role, roleFix)
		}
		return inc, false, err
	case !errors.Is(err, fs.ErrNotExist):
		return 0, false, err
	}
	// A new identity must not inherit the votes of a lost one.
	left, err := findMemberFile(state)
	if err != nil {
		return 0, false, err
	}
	if left != "" {
		return 0, false, fmt.Errorf("%s is missing, but %s is there%s", path, left, identityFix)
	}
	inc, err = newIncarnation(state, role)
	return inc, true, err
}

func newIncarnation(state, role string) (cluster.Incarnation, error) {
	inc := cluster.Incarnation(randomID())
	file := identityJSON{Incarnation: inc.String()}
	if role != config.RoleData { // earlier versions know no other field
		file.Role = role
	}
	raw, err := json.Marshal(file)
	if err != nil {
		return 0, err
	}
	return inc, durable.WriteFile(filepath.Join(state, identityFile), append(raw, '\n'))
}

const identityFix = "\n  move the state directory away: this node then rejoins as a new member"

const roleFix = "\n  set it back, or move this volume aside: the node then joins as a new member"

func parseIdentity(raw []byte) (inc cluster.Incarnation, role string, err error) {
	var file identityJSON
	d := json.NewDecoder(bytes.NewReader(raw))
	d.DisallowUnknownFields()
	if err := d.Decode(&file); err != nil {
		return 0, "", err
	}
	n, err := strconv.ParseUint(file.Incarnation, 16, 64)
	if err != nil || n == 0 || len(file.Incarnation) != 16 {
		return 0, "", fmt.Errorf("incarnation %q is not 16 hexadecimal digits", file.Incarnation)
	}
	return cluster.Incarnation(n), cmp.Or(file.Role, config.RoleData), nil
}

// findMemberFile returns a file in the state directory that only a member with an identity writes, or "".
func findMemberFile(state string) (string, error) {
	for _, name := range []string{bootFile, "raft", "promise", "floor.json", "offer.json", "genesis.json", "plan.json"} {
		_, err := os.Lstat(filepath.Join(state, name))
		if err == nil {
			return name, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return "", nil
}

// recordBoot appends this start to the list of boots. An unreadable list is an error: a guess would make peers reject
// the volume as rolled back, or hide that it is.
func recordBoot(state string, fresh bool) ([]cluster.Boot, error) {
	path := filepath.Join(state, bootFile)
	var boots []cluster.Boot
	raw, err := os.ReadFile(path)
	switch {
	case err == nil:
		if boots, err = parseBoots(string(raw)); err != nil {
			return nil, fmt.Errorf("%s is damaged: %w%s", path, err, identityFix)
		}
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case !fresh && !firstStartInterrupted(state):
		return nil, fmt.Errorf("%s is missing%s", path, identityFix)
	}
	boots = cluster.NextBoots(boots, randomID())
	return boots, writeBoots(path, boots)
}

// markRegistered truncates the list of boots to the current one. Once that is registered, earlier ones are irrelevant.
func (id identity) markRegistered() error { return writeBoots(id.path, []cluster.Boot{id.boot}) }

// writeBoots writes a line for each boot, as Boot.String has it.
func writeBoots(path string, boots []cluster.Boot) error {
	var text strings.Builder
	for _, b := range boots {
		fmt.Fprintln(&text, b)
	}
	return durable.Rewrite(path, []byte(text.String()))
}

func parseBoots(text string) ([]cluster.Boot, error) {
	var boots []cluster.Boot
	last := uint64(0)
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		number, id, _ := strings.Cut(line, ".")
		n, errN := strconv.ParseUint(number, 10, 64)
		i, errI := strconv.ParseUint(id, 16, 64)
		if errN != nil || errI != nil || n <= last || i == 0 || len(id) != 16 {
			return nil, fmt.Errorf("%q is not a boot after boot %d: a number, a dot and 16 hexadecimal digits", line, last)
		}
		last = n
		boots = append(boots, cluster.Boot{Number: n, ID: i})
	}
	if len(boots) == 0 || len(boots) > cluster.MaxBoots {
		return nil, fmt.Errorf("it lists %d boots, not 1 to %d", len(boots), cluster.MaxBoots)
	}
	return boots, nil
}

// firstStartInterrupted reports whether the first start ended between writing the identity and the list of boots. No
// other file can exist then.
func firstStartInterrupted(state string) bool {
	left, err := findMemberFile(state)
	return err == nil && left == ""
}

// randomID is never 0, and below 2^63: raft reserves the highest ids.
func randomID() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.BigEndian.Uint64(b[:])>>1 | 1
}
