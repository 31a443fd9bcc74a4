// SPDX-License-Identifier: Apache-2.0

// Package config turns the environment and the command line into one Config, once, at startup. No other package reads
// the environment.
//
// Start with the Config struct (config.go). Its tags are the table of variables, from which docs/reference/configuration.md is
// generated. Parse (parse.go) reports all problems at once, so that fixing them takes one restart. It is pure: the
// environment, arguments, hostname and file reader are parameters.
package config
