// SPDX-License-Identifier: Apache-2.0

// Names of earlier releases. They keep programs compiling that were written against them.

package status

import (
	"encoding/json"
	"regexp"
	"sync"
)

// postgresSaid matches a quoted Postgres error, up to the end of the JSON string. Nodes of 0.2.0 quote one about pg_hba.conf
// without its severity.
var postgresSaid = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(: (FATAL|PANIC|ERROR)|, if there were any):([^"\\]|\\.)*`)
})

// Deprecated: Use [Doc.RemoveDetails].
func Discreet(doc []byte) []byte {
	return postgresSaid().ReplaceAll(doc, []byte(" (its log says more)"))
}

// Deprecated: Use [Doc.RemoveDetails] or [RemoveQuotes].
func Quiet[T any](doc T) (quiet T) {
	b, err := json.Marshal(doc)
	if err == nil {
		err = json.Unmarshal(Discreet(b), &quiet)
	}
	if err != nil { // cannot happen: every document is also served as JSON
		return *new(T)
	}
	return quiet
}
