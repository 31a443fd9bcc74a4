// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package netns

import (
	"errors"
	"io"
)

// Open fails. It exists so that the program behind `make up`, which never calls it, compiles on macOS.
func Open[T io.Closer](string, func() (T, error)) (none T, err error) {
	return none, errors.New("network namespaces need Linux")
}
