// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"cmp"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Base is the published name of an image with PostgreSQL, such as postgres:16-alpine or pgvector/pgvector:pg14.
type Base string

// Bases is PGQ_BASES.
func Bases(otherwise string) (bases []Base) {
	for name := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BASES"), otherwise)) {
		bases = append(bases, Base(name))
	}
	return bases
}

// majorInTag matches a name up to its major version, and that with any minor version.
var majorInTag = regexp.MustCompile(`^(.*:(?:[^:/]*pg)?)(\d\d)(?:\.\d+)?\b`)

// Major is the version of PostgreSQL that the tag names, or "".
func (b Base) Major() string {
	if found := majorInTag.FindStringSubmatch(string(b)); found != nil {
		return found[2]
	}
	return ""
}

// WithMajor is the same variant of the image with another version of PostgreSQL.
func (b Base) WithMajor(major string) Base {
	return Base(majorInTag.ReplaceAllString(string(b), "${1}"+major))
}

// Image is the name on this machine, and prefers the real image. One without a stand-in must be here or in a registry.
func (b Base) Image(t *testing.T) string {
	t.Helper()
	if string(b) == "postgres:"+b.Major() {
		return OfficialImage(t, b.Major())
	}
	if found := regexp.MustCompile(`^paradedb/paradedb:([\d.]+)-pg18$`).FindStringSubmatch(string(b)); found != nil {
		return BashIn(t, ".", nil, "images/paradedb/build "+found[1])
	}
	BashIn(t, ".", []string{"BASE=" + string(b)}, `docker image inspect "$BASE" >/dev/null 2>&1 || docker pull -q "$BASE"`)
	return string(b)
}

// VectorTableSQL needs pgvector. NearestSQL finds its row 5.
const (
	VectorTableSQL = `create table items (id int primary key, v vector(3));
	insert into items select i, array[i, i % 7, 1]::vector from generate_series(1, 2000) i;
	create index nearest on items using hnsw (v vector_l2_ops); `
	NearestSQL = `select id::text from items order by v <-> '[5, 5, 1]' limit 1`
)
