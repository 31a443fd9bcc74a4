// SPDX-License-Identifier: Apache-2.0

// Package logmsg knows what a message of Postgres reads like in the language of its log. Start with Message.
package logmsg
