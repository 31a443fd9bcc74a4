// SPDX-License-Identifier: Apache-2.0

// Package signals catches the signals of PID 1 before the rest of the program is initialised. Until then, stopping the
// container would end the process with code 2. The package must import almost nothing, so that Go initialises it among
// the first.
package signals
