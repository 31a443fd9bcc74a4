// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"errors"
	"reflect"
	"testing"
)

func TestAppend(t *testing.T) {
	type Exit struct{ Code int }
	type value struct {
		Weights map[string]int
		Next    *value
		Actions []any
		Empty   []int
		Err     error
		hidden  int
	}
	v := value{
		Weights: map[string]int{"b": 2, "a": 1},
		Next:    &value{},
		Actions: []any{Exit{Code: 3}, nil},
		Empty:   []int{},
		Err:     errors.New("two\nlines"),
		hidden:  7,
	}
	const want = `{Actions:[Exit{Code:3 } nil ] Err:"two\nlines" Next:{} Weights:["a":1 "b":2] }`
	if got := string(Append(nil, reflect.ValueOf(v))); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
