// SPDX-License-Identifier: Apache-2.0

//go:build !contract

package gateway

import (
	"net"
	"os"
)

// labHost is a loopback address of this process alone. Tests count connections, and the tests of other packages redial
// ports of 127.0.0.1 that they have closed.
var labHost = net.IPv4(127, byte(1+os.Getpid()>>16), byte(os.Getpid()>>8), byte(os.Getpid())).String()
