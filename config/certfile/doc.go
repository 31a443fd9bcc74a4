// SPDX-License-Identifier: Apache-2.0

// Package certfile reads the user's own certificate for a gateway, and follows its renewals. Start with certfile.go.
package certfile
