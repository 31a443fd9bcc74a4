#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
#
# Installs or updates a pgquorum cluster on several machines, over ssh. You can interrupt it and run it again.
#
# The script runs on your computer, and sends itself to a machine for each step there. Its first parts say what a machine does,
# how it gets the image, and what your computer does. The last ones, the layout, know the files that pgquorum init has written.
#
# shellcheck disable=SC2030,SC2031 # a subshell is how a function keeps its variables to itself
set -eu

fail() {
	printf '%s\n' "$@" >&2
	exit 1
}

# quietly COMMAND... shows the output only of a command that fails.
quietly() {
	said=$("$@" 2>&1) && return
	printf '%s\n' "$said" >&2
	return 1
}

# is_among WORD WORDS...
is_among() {
	sought=$1
	shift
	for candidate; do
		if [ "$candidate" = "$sought" ]; then return 0; fi
	done
	return 1
}

# quoted WORD... prints words so that another shell reads them as they are.
quoted() {
	for word; do
		case $word in *\'*) word=$(printf %s "$word" | sed "s/'/'\\\\''/g") ;; esac
		printf "'%s' " "$word"
	done
}
