# ---- On a machine.
#
# The layout's function locate sets these variables:
#   dir      the directory to which the files go
#   project  the name of the Compose project
#   pg, db   the services of the node and of the gateway
#   state    the script's own directory. It has copies of the files: new has just arrived, trial is being tried, good has worked.
#
# The function on sends these:
#   heirs             the nodes to which the primary may hand over. Empty: it chooses by itself.
#   restart_gateways  not empty: no gateway may stay outdated

# containers SERVICE [OPTION...] goes by labels, because the files may already describe other containers than those that run.
containers() {
	service=$1
	shift
	docker ps -q -f "label=com.docker.compose.project=$project" -f "label=com.docker.compose.service=$service" \
		-f label=com.docker.compose.oneoff=False "$@"
}

running() { containers "$1" -f status=running; }

# ask SERVICE ARGUMENT... runs a command of pgquorum.
ask() {
	asked=$(running "$1")
	[ -n "$asked" ] || { echo "$1 does not run" >&2; return 1; }
	shift
	timeout $((limit + 30)) docker exec "$asked" pgquorum "$@"
}

status_has() { ask "$pg" status --json 2>/dev/null | grep -q "^  \"$1\": \"$2\""; }
is_ready() { ask "$pg" health --ready >/dev/null 2>&1; }

# await_redundancy is silent at first, because an ordinary start passes through states that sound alarming.
await_redundancy() {
	ask "$pg" status --wait --timeout 15s >/dev/null 2>&1 || ask "$pg" status --wait --timeout "${limit}s" >/dev/null
}

# section NAME [KIND] prints a service or volume of what read_config has read. So quotes and overrides mean what they mean to Compose.
section() { printf '%s\n' "$config" | tr -d "\"'" | sed -n "/^${2:-services}:/,/^[^ ]/p" | sed -n "/^  $1:/,/^ \{0,2\}[^ ]/p"; }

# setting KEY [DEFAULT] is a key or variable of the node.
setting() { section "$pg" | sed -n "s/^ *$1: //p" | grep . || echo "${2:-}"; }

configured_project() { printf '%s\n' "$config" | sed -n 's/^name: //p' | tr -d "\"'"; }

files() { [ ! -d "$1" ] || (cd "$1" && find . -type f | cut -c3-); }

check_docker() {
	quietly docker version || fail "$node: Docker does not answer $(id -un). Install it, and add that user to the group docker."
	kind=$(docker info -f '{{.DockerRootDir}} {{.SecurityOptions}}')
	case $kind in /var/snap/*)
		fail "$node: Docker is installed as a snap, which reads no hidden directory, and starts no container with no-new-privileges." \
			"Install Docker Engine from its own packages, or from those of your distribution." ;;
	esac
	case $kind in *name=rootless*)
		fail "$node: Docker runs rootless, so its containers may have neither the machine's address nor those of their clients." \
			"Use the machine's ordinary Docker, with a user in the group docker." ;;
	esac
	quietly docker compose version || fail "$node: install Compose v2, the command 'docker compose'."
}

# check_edits refuses to lose a secret, or a change that was made on the machine.
check_edits() {
	replaced_files | while IFS= read -r file; do
		if [ ! -f "$dir/$file" ] || cmp -s "$dir/$file" "$state/new/$file" || is_superseded "$file"; then continue; fi
		if is_secret "$file"; then
			fail "$node: $dir/$file differs on the machine, and deploy never replaces a secret." \
				"Fetch the machine's with scp, or rotate it as in docs/guides/security.md."
		fi
		if cmp -s "$dir/$file" "$state/good/$file" || cmp -s "$dir/$file" "$state/trial/$file"; then continue; fi
		fail "$node: $dir/$file was edited on the machine. Make both copies equal with scp, and deploy that before other changes."
	done
}

# node_state prints absent, down or up. A node counts as down if an earlier run has not got it to work.
node_state() {
	if [ -z "$(containers "$pg" -a)" ]; then
		echo absent
	elif [ -z "$(running "$pg")" ]; then
		echo down
	elif [ -d "$state/trial" ] && ! is_ready; then
		echo down
	else
		echo up
	fi
}

# print_facts follows read_config.
print_facts() {
	echo "image $(setting image)"
	echo "architecture $(docker version -f '{{.Server.Arch}}')"
	df -Pk "$(docker info -f '{{.DockerRootDir}}')" | awk 'NR == 2 {print "free", int($4 / 1024)}'
}

# listen IMAGE PORT... stands in for a node, because a closed port and a firewall can look alike.
listen() {
	image=$1
	shift
	stop_listening
	quietly run_program "-d --name pgquorum-ports --log-driver json-file $(node_network "$@")" "$image" ports listen "$@"
	until docker logs pgquorum-ports 2>&1 | grep -qx listening; do
		[ -n "$(docker ps -qf name=pgquorum-ports)" ] || fail "$node: $(docker logs pgquorum-ports 2>&1)"
		sleep 1
	done
}

stop_listening() { docker rm -fv pgquorum-ports >/dev/null 2>&1 || :; }

# dial IMAGE ADDRESS... takes the way of a gateway, from a container's network. Docker's own bridge lacks IPv6.
dial() {
	image=$1 network=bridge
	shift
	case $* in *\[*)
		network=pgquorum-ports
		trap 'docker network rm pgquorum-ports >/dev/null 2>&1 || :' EXIT
		docker network inspect $network >/dev/null 2>&1 || quietly docker network create --ipv6 $network ||
			fail "Docker gives containers no IPv6 address. Update it to version 27 or later, or use IPv4 addresses." ;;
	esac
	run_program "--rm --network $network" "$image" ports dial "$@"
}

# copy_directory FROM TO PATH creates a directory and those above it. Each keeps its mode, which may be all that protects a secret.
copy_directory() {
	[ ! -d "$2/$3" ] || return 0
	copy_directory "$1" "$2" "$(dirname "$3")"
	mkdir -m "$(stat -Lc %a "$1/$3")" "$2/$3"
	chmod u+rwx "$2/$3"
}

# copy FROM TO copies the files named on its input. It writes in place, or a container would keep a mounted file's old text.
copy() {
	[ -d "$2" ] || mkdir -m 700 "$2"
	while IFS= read -r file; do
		if [ ! -f "$1/$file" ] || cmp -s "$1/$file" "$2/$file"; then continue; fi
		copy_directory "$1" "$2" "$(dirname "./$file")"
		cp -p "$1/$file" "$2/$file"
	done
}

# obsolete_files DIRECTORY names what earlier runs have brought, and this directory lacks.
obsolete_files() {
	{ files "$state/good"; files "$state/trial"; } | while IFS= read -r file; do
		[ -f "$1/$file" ] || printf '%s\n' "$file"
	done
}

# name_image IMAGE gives it the name that the machine's files have, and restarts nothing.
name_image() {
	read_config "$dir" || return
	is_digest "$(setting image)" || docker tag "$1" "$(setting image)"
}

# begin_trial IMAGE keeps what runs now as the way back, unless that is itself the trial of an earlier run.
begin_trial() {
	current=$(containers "$pg" -a | head -n 1)
	if [ ! -d "$state/trial" ] && [ -n "$current" ]; then
		docker tag "$(docker inspect -f '{{.Image}}' "$current")" "$images:good"
		keep_present_files
	fi
	mkdir -p "$state/trial"
	install_files
	name_image "$1"
	files "$state/new" | copy "$state/new" "$state/trial"
}

# end_trial IMAGE makes the trial the way back of the next run.
end_trial() {
	docker tag "$1" "$images:good"
	rm -rf "$state/good" "$state/trial"
	cp -pR "$state/new" "$state/good"
	keep_present_config
	docker images --format '{{.Repository}}:{{.Tag}}' "$images" | grep -vx -e "$1" -e '.*:good' | xargs docker rmi >/dev/null 2>&1 || :
}

# node_facts prints the phase, state and trouble of this machine's node, and the code of each of its problems. The lines about other
# nodes begin with "other".
node_facts() {
	ask "$pg" status --json 2>/dev/null | awk -F'"' '
		/^  "/ { list = $2 }
		/^  "node":/ { own = $4 }
		/^  "phase":/ { print "phase", $4 }
		list == "members" && /^      "name":/ { name = $4 }
		list == "members" && /^      "state":/ { fact[++count] = "state " $4; of[count] = name }
		list == "members" && sub(/^      "trouble": "/, "") { sub(/",?$/, ""); gsub(/\\"/, "\""); fact[++count] = "trouble " $0; of[count] = name }
		list == "problems" && /^      "code":/ { code = $4 }
		list == "problems" && /^      "node":/ { fact[++count] = "problem " code; of[count] = $4 }
		END { for (i = 1; i <= count; i++) print (of[i] == own ? "" : "other ") fact[i] }'
}

has_fact() { printf '%s\n' "$facts" | grep -qxE "$1"; }

# rejects_files: Postgres runs only because the node has fallen back to its last good files.
rejects_files() { node_facts | grep -qx 'problem config_invalid'; }

others_are_at_work() { ! node_facts | grep '^other state ' | grep -qvE ' (serving|streaming|voting)$'; }

# has_refused: the container has ended, the node needs an operator, or Postgres has exited and nothing repairs its data.
has_refused() {
	facts=$(node_facts)
	[ -n "$(running "$pg")" ] || return 0
	has_fact 'phase (waiting|removed)|problem config_invalid' || { has_fact 'state down' && has_fact 'problem postgres_exited'; }
}

# await_node is await_redundancy for a node that has just started. It gives up early on one that refuses three times in a row. Once is
# no proof, because a standby also exits to take over its primary's higher limits.
await_node() {
	shown=$(date +%s) refusals=0
	end=$((shown + limit))
	until said=$(ask "$pg" status --wait --timeout 1s 2>&1 >/dev/null); do
		if has_refused; then refusals=$((refusals + 1)); else refusals=0; fi
		obstacle=$(printf '%s\n' "$facts" | sed -n 's/^trouble //p')
		[ -n "$obstacle" ] || obstacle=$(printf '%s\n' "$said" | tail -n 1 | sed 's/.*(--timeout): //')
		now=$(date +%s)
		if [ $refusals -ge 3 ] || [ "$now" -ge $end ]; then
			printf 'gave up waiting: %s\n' "$obstacle"
			return 1
		fi
		if [ $((now - shown)) -ge 15 ]; then # an ordinary start passes through states that sound alarming
			printf 'waiting: %s\n' "$obstacle"
			shown=$now
		fi
		sleep 1
	done
}

await_gateway() {
	end=$(($(date +%s) + limit))
	ready=--ready
	if status_has phase following; then ready=''; fi # a standby cluster has no primary to route to
	until said=$(ask "$db" health $ready 2>&1); do
		if [ "$(date +%s)" -ge $end ] || [ -z "$(running "$db")" ]; then
			echo "$said"
			return 1
		fi
		sleep 1
	done
}

# await_service SERVICE succeeds for a node that is at work, even if another has failed.
await_service() {
	if [ "$1" = "$db" ]; then await_gateway; else await_node || is_ready; fi
}

# roll_back SERVICE ends the step, whether or not the old image and files help.
roll_back() {
	compose logs --no-log-prefix --tail 15 "$1" || :
	[ -d "$state/good" ] || fail "$1 is not ready. Correct the cause, or allow a longer --timeout, and deploy again."
	echo "$1 did not come back: putting the old image and files back"
	if ! quietly go_back "$1" || ! await_node; then
		fail "the old ones do not help: see docs/guides/troubleshooting.md"
	fi
	fail "runs as before, and the cluster is redundant"
}

# find_drift SERVICE IMAGE OPTION... fails unless the running container can go on. It prints in what that differs from its files.
# pgquorum writes the project without the harmless differences, and Compose's own hash then shows whether there are others.
find_drift() (
	container=$(running "$1") service=$1 image=$2
	shift 2
	[ -n "$container" ] || exit 1
	undone=$({ compose config --format json "$service"; docker inspect "$container" "$image"; } | run_drift "$image" -service "$service" "$@") || exit
	hash=$(printf '%s\n' "$undone" | docker compose --env-file /dev/null --profile '*' -f - config --hash "$service") || exit
	[ "${hash#* }" = "$(docker inspect -f '{{index .Config.Labels "com.docker.compose.config-hash"}}' "$container")" ] || exit
	printf '%s\n' "$undone" | sed -n '1s/^# *//p'
) 2>/dev/null

client_version() { docker exec "$(running "$1")" pg_dump --version; }

# find_gateway_drift IMAGE follows the node's start, which then has that image.
find_gateway_drift() {
	find_drift "$db" "$1" -gateway -release "$(ask "$db" version)" -old-client "$(client_version "$db")" -new-client "$(client_version "$pg")"
} 2>/dev/null

# hand_over NODE moves the primary from that node to one of $heirs. If all refuse, the node chooses as it stops.
hand_over() {
	for heir in $heirs; do
		status_has primary "$1" || return 0
		if [ "$heir" != "$1" ] && ask "$pg" switchover "$heir" >/dev/null 2>&1; then echo "moved the primary from $1 to $heir"; fi
	done
}

is_paused() { ask "$pg" status --json | grep -q '^  "paused": true'; }

# renew_node IMAGE is start_node for one that is at work.
renew_node() {
	if drift=$(find_drift "$pg" "$1"); then
		[ -z "$drift" ] || return 0
	elif ! is_paused; then
		hand_over "$node"
	fi
	quietly start_node
}

# renew_gateway IMAGE spares the clients a restart, unless the gateway needs it or fails without it.
renew_gateway() {
	if [ -n "$restart_gateways" ] || ! drift=$(find_gateway_drift "$1") || [ -z "$drift" ] || ! await_gateway; then
		quietly start_gateway && await_gateway
		return
	fi
	case $drift in *image* | *program*) echo "$db keeps its clients, and so its old version. --restart-gateways updates it." ;; esac
	quietly start_beside_gateway
}

# apply IMAGE [at-work] starts the node and then the gateway, so that a bad image never reaches the gateway's clients.
apply() {
	before=$(running "$pg"; running "$db")
	if [ -d "$state/trial" ]; then before=unfinished; fi
	begin_trial "$1"
	if [ "${2:-}" = at-work ]; then
		renew_node "$1" || roll_back "$pg"
	else
		quietly start_node || roll_back "$pg"
	fi
	if await_node; then is_back=yes; else is_back=''; fi
	if rejects_files && others_are_at_work; then roll_back "$pg"; fi
	if [ -z "$is_back" ]; then
		is_ready || roll_back "$pg"
		# Another node has failed meanwhile, so a restart of this one would stop the writes.
		fail "is back, but the cluster is not redundant. See pgquorum status, and deploy again."
	fi
	if has_gateway; then
		renew_gateway "$1" || roll_back "$db"
	fi
	start_starter
	end_trial "$1"
	if [ "$before" = "$(running "$pg"; running "$db")" ]; then
		echo "up to date"
	elif ask "$pg" status --json | grep -q '^  "redundant": true'; then
		echo "started $(ask "$pg" version), and the cluster is redundant"
	else # the other nodes have yet to join
		echo "started $(ask "$pg" version)"
	fi
}

# update IMAGE is apply for a node that is at work.
update() {
	await_redundancy || fail "was left as it is, because the cluster is not redundant. If a node needs the change to recover," \
		"run 'docker compose stop $pg' on its machine, and deploy again: stopped nodes come first."
	apply "$1" at-work
}

# to_the_end STEP... runs a step even if the connection ends, so that no node stays on a bad image.
to_the_end() {
	trap '' HUP PIPE
	exec 9>"$state/lock"
	flock 9
	set +e
	{
		(set -e; "$@")
		echo $? >"$state/result"
	} 2>&1 | while IFS= read -r line; do printf '%s: %s\n' "$node" "$line"; done
	[ "$(cat "$state/result")" = 0 ]
}
