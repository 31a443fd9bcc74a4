// SPDX-License-Identifier: Apache-2.0

package basebackup

import (
	"errors"

	"github.com/jackc/pgx/v5/pgproto3"
)

// legacyCommand is BASE_BACKUP as Postgres 14 takes it.
func legacyCommand(withWAL bool) string {
	const command = "BASE_BACKUP LABEL 'pgquorum' FAST NOWAIT MANIFEST 'yes' TABLESPACE_MAP PROGRESS"
	if withWAL {
		return command + " WAL"
	}
	return command
}

// tarEnd is the size of the zeros that end a tar file. Postgres 14 leaves them to its client.
const tarEnd = 1024

// legacyReader tracks the response of Postgres 14, which has a COPY stream for each tablespace row, in their order, and
// one more for the manifest. The streams hold nothing but the files' bytes.
type legacyReader struct {
	*responseReader
	archives []Archive
	streams  int // that have begun
	received int64
}

func (r *legacyReader) handleMessage(m pgproto3.BackendMessage) (done bool, err error) {
	inArchive := r.streams <= len(r.archives)
	switch m := m.(type) {
	case *pgproto3.DataRow:
		if r.results == 2 {
			err = r.addArchive(m.Values)
		}
	case *pgproto3.CopyOutResponse:
		return false, r.beginStream()
	case *pgproto3.CopyData:
		if inArchive {
			r.received += int64(len(m.Data))
			r.to.Progress(r.received)
		}
		return false, r.write(m.Data)
	case *pgproto3.CopyDone:
		if inArchive {
			err = r.write(make([]byte, tarEnd))
		}
	}
	if err != nil {
		return false, err
	}
	return r.responseReader.handleMessage(m)
}

// addArchive takes the row of a tablespace: its OID and path, which are null for the data directory.
func (r *legacyReader) addArchive(row [][]byte) error {
	if len(row) < 2 {
		return errors.New("the server sent a tablespace without OID and path")
	}
	a := Archive{Name: "base.tar"}
	if row[0] != nil {
		a = Archive{Name: string(row[0]) + ".tar", Path: string(row[1])}
	}
	r.archives = append(r.archives, a)
	return nil
}

func (r *legacyReader) beginStream() (err error) {
	switch {
	case r.streams < len(r.archives):
		r.file, err = r.to.Archive(r.archives[r.streams])
	case r.streams == len(r.archives):
		r.file, err = r.to.Manifest()
	default:
		err = errors.New("the server sent more archives than it has tablespaces")
	}
	r.streams++
	return err
}
