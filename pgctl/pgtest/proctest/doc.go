// SPDX-License-Identifier: Apache-2.0

// Package proctest starts child processes of a test that imitate a postmaster's children: they show any process title,
// change it on request, and can be suspended in the middle of a change.
//
// A test calls Child, and its TestMain begins with Main. The product does not import this package.
package proctest
