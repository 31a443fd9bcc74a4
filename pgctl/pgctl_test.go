// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"strings"
	"testing"
)

func TestSecretIsHidden(t *testing.T) {
	s := struct{ P Secret }{"hunter2"}
	for _, text := range []string{fmt.Sprint(s), fmt.Sprintf("%+v %#v %q %s", s, s, s.P, s.P)} {
		if strings.Contains(text, "hunter2") {
			t.Errorf("printed: %s", text)
		}
	}
}
