// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	procDir = os.DevNull // the machine may run a Postgres of its own
	m.Run()
}
