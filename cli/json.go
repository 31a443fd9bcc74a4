// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"fmt"
)

// printJSON prints the output of --json, and returns the exit code: code, unless printing fails.
func printJSON[T any](c Call, doc T, code int) int {
	e := json.NewEncoder(c.Stdout)
	e.SetIndent("", "  ")
	if err := e.Encode(doc); err != nil {
		return c.fail(fmt.Errorf("print JSON: %w", err))
	}
	return code
}

// orEmpty makes an empty list [] in JSON, and not null.
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
