// SPDX-License-Identifier: Apache-2.0

package main

import "strings"

// version is the newest release in CHANGELOG.md, or the next one with -dev. images/version reads this line.
var version = "0.5.0"

// imagePrefix and a major version are the image that `pgquorum init` names. A release sets it to where it is published.
var imagePrefix = "pgquorum:"

// gatewayImage returns the image with the program alone that belongs to an imagePrefix, as images/release names it.
func gatewayImage(prefix string) string {
	colon := strings.LastIndex(prefix, ":")
	if colon < 0 {
		return prefix + "-gateway"
	}
	return prefix[:colon] + "-gateway" + strings.TrimSuffix(strings.TrimSuffix(prefix[colon:], "-pg"), ":")
}
