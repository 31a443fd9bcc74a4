// SPDX-License-Identifier: Apache-2.0

package main

// version is the newest release in CHANGELOG.md, or the next one with -dev. images/version reads this line.
var version = "0.5.0-dev"

// imagePrefix and a major version are the image that `pgquorum init` names. A release sets it to where it is published.
var imagePrefix = "pgquorum:"
