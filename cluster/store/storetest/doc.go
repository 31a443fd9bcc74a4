// SPDX-License-Identifier: Apache-2.0

// Package storetest provides a store service for other packages' tests.
package storetest
