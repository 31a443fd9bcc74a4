#!/bin/sh
# pgquorum init wrote this file. A container has it ahead of the image's own docker-entrypoint.sh on PATH.
# It is a script, because wrappers source that name for its functions.
pgquorum_entrypoint=$(
	IFS=:
	set -f
	for directory in $PATH; do
		file=$directory/docker-entrypoint.sh
		if [ -f "$file" ] && [ "${directory%/}" != /usr/local/sbin ]; then echo "$file" && break; fi
	done
)
case $0 in
	/usr/local/sbin/docker-entrypoint.sh | docker-entrypoint.sh)
		export PGQUORUM_ENTRYPOINT="$pgquorum_entrypoint"
		exec /usr/local/bin/pgquorum run "$@"
		;;
esac
# shellcheck source=/dev/null
. "${pgquorum_entrypoint:?the image has no docker-entrypoint.sh on PATH}"
