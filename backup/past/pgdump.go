// SPDX-License-Identifier: Apache-2.0

package past

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
)

// WithPgDump gives client the pg_dump for data of version source, or of the node's version if that is zero. The node's
// server is to load the dump, and may refuse what a newer pg_dump writes. So while its data is older than the image,
// that of the kit is preferred: the older binaries that are saved on the volume. If only the image's can be used,
// warnings is told.
func (p Programs) WithPgDump(client proc.Spec, source int, warnings io.Writer) proc.Spec {
	client.Path = filepath.Join(p.BinDir, "pg_dump")
	runsKit := p.DataMajor != 0 && p.DataMajor < p.Major
	if !runsKit {
		return client
	}
	saved, err := kit.Find(p.StateDir, p.DataMajor)
	if err != nil || !saved.Has("pg_dump") || source > p.DataMajor {
		fmt.Fprintf(warnings, "pgquorum: warning: this is pg_dump %d, and the node's data is from Postgres %d: "+
			"before you load the dump there, delete the lines that it refuses, such as SET transaction_timeout\n", p.Major, p.DataMajor)
		return client
	}
	client.Path, client.Env = filepath.Join(saved.Bin, "pg_dump"), saved.Environ(client.Env)
	return client
}
