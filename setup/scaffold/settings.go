// SPDX-License-Identifier: Apache-2.0

package scaffold

// The settings file of a swap is the user's. init adds to it only once, when a node in place grows.

import (
	"errors"
	"io/fs"
	"regexp"
	"strings"

	"github.com/pgquorum/pgquorum/setup/swap"
)

const (
	settingsHeading = "# Variables for pgquorum. Add your own: init keeps this file.\n"
	// gatewayHeading also marks a file that has got those variables, so that one which the user removes stays away.
	gatewayHeading = "# For the gateway, and the nodes behind it."
)

// settingsFiles returns the settings file if it is new, or has to grow.
func (s *swapper) settingsFiles(plan swap.Plan) ([]file, error) {
	present, err := s.root.ReadFile(s.path(swap.SettingsFile))
	isNew := errors.Is(err, fs.ErrNotExist)
	if err != nil && !isNew {
		return nil, err
	}
	text := string(present)
	if isNew {
		text = settingsHeading + recommendedForBackups
	}
	if (isNew || s.wasInPlace) && !s.options.PlansInPlace() {
		text = withGatewaySettings(text, recommendedForSeveral+plan.Settings)
	}
	if text == string(present) {
		return nil, nil
	}
	return []file{{path: s.path(swap.SettingsFile), text: text, mode: 0o600}}, nil
}

// withGatewaySettings adds those of the entries, each a comment and a variable, that the user has not set.
func withGatewaySettings(text, entries string) string {
	if strings.Contains(text, gatewayHeading) {
		return text
	}
	var added strings.Builder
	for _, entry := range regexp.MustCompile(`#.*\n(\w+)=.*\n`).FindAllStringSubmatch(entries, -1) {
		if !regexp.MustCompile(`(?m)^[^#\n]*\b` + entry[1] + `\s*[=:]`).MatchString(text) {
			added.WriteString(entry[0])
		}
	}
	return strings.TrimRight(text, "\r\n") + "\n\n" + gatewayHeading + "\n" + added.String()
}
