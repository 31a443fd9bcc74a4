// SPDX-License-Identifier: Apache-2.0

package loglevel

import (
	"fmt"
	"log/slog"
)

var level slog.LevelVar

// Leveler is for the handler of the log.
func Leveler() slog.Leveler { return &level }

// Name returns the level in a form that Set takes.
func Name() string { return level.Level().String() }

// Set leaves the level as it is unless name is one.
func Set(name string) error {
	if level.UnmarshalText([]byte(name)) != nil {
		return fmt.Errorf("%q is not a log level", name)
	}
	return nil
}
