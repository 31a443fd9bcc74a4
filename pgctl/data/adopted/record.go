// SPDX-License-Identifier: Apache-2.0

package adopted

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// A cluster can "adopt" the data directory of a single server, and a later "departure" (pgquorum leave) turns it into a
// single server's again. The directory may move in between, and the cluster overrides some of its settings. The record
// keeps what that would otherwise lose. It is in the data directory, so that clones and backups have it too
// (PROTOCOL 9.3.h).

// File is the name of the record in a data directory.
const File = "pgquorum.adopted"

// Record is the content of File.
type Record struct {
	// RuleFiles has the values of hba_file and ident_file that have named a file in the data directory, each with the
	// name of that file in the directory. Postgres wants a full path there, and the directory moves.
	RuleFiles map[string]string `json:"rule_files,omitempty"`
	// Settings are those of the single server's ALTER SYSTEM that the cluster overrides, and a departure gives back.
	Settings map[string]string `json:"settings,omitempty"`
	// NoChecksums says why data checksums were asked for and not enabled.
	NoChecksums string `json:"no_checksums,omitempty"`
	Lacks       Lacks  `json:"lacks,omitzero"`
}

// Lacks is what the single server has not offered its clients, and a cluster turns on for itself (PROTOCOL 9.3.j).
type Lacks struct {
	Network bool `json:"network,omitempty"` // it listened on loopback addresses at most
	TLS     bool `json:"tls,omitempty"`     // and it had hostssl or hostnossl rules
}

// Load returns the record of a data directory. It is empty if there is none that can be read.
func Load(dataDir string) Record {
	r, _ := Read(dataDir) // it is empty then
	return r
}

// Read is Load, with an error if there is a record that cannot be read.
func Read(dataDir string) (Record, error) {
	text, err := os.ReadFile(filepath.Join(dataDir, File))
	if errors.Is(err, fs.ErrNotExist) {
		return Record{}, nil
	}
	var r Record
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return Record{}, fmt.Errorf("read %s: %w", File, err)
	}
	return r, nil
}

// Update changes the record durably. It writes nothing if nothing changes. The maps that change gets are not nil.
func Update(dataDir string, change func(*Record)) error {
	r := Load(dataDir)
	before, _ := json.Marshal(r) // strings: it cannot fail
	if r.RuleFiles == nil {
		r.RuleFiles = map[string]string{}
	}
	if r.Settings == nil {
		r.Settings = map[string]string{}
	}
	change(&r)
	after, _ := json.Marshal(r)
	if bytes.Equal(before, after) {
		return nil
	}
	return durable.WriteFile(filepath.Join(dataDir, File), after)
}

// Remove deletes the record.
func Remove(dataDir string) error {
	path := filepath.Join(dataDir, File)
	return durable.Remove(path, durable.TempName(path))
}

// RuleFile returns the name in the data directory for a value of hba_file or ident_file, if it has one.
func (r Record) RuleFile(value string) (name string, inData bool) {
	name = r.RuleFiles[value]
	return name, filepath.IsLocal(name)
}
