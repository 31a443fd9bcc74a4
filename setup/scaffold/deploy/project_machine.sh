# ---- The layout of `pgquorum init --from --hosts`, on a machine. Every machine has the user's project at the same path, with a node
# and the gateway. See docs/guides/spread.md.
#
# Both sides have these variables:
#   manifest  the facts that init has written beside this script, one on each line
#   root      / or the home directory, "."; all copied files are named from there
#   place     the project's directory, from root
#   own       this script's directory, from the project's
#   project   the name of the Compose project

entry() { printf '%s\n' "$manifest" | sed -n "s/^$1 //p"; }
quoted_entries() { entry "$1" | while IFS= read -r line; do quoted "$line"; done; }
address() { entry "machine $1" | cut -d' ' -f1; }
is_witness() { entry "machine $1" | grep -q ' witness$'; }
all_nodes() { entry machine | cut -d' ' -f1; }
first_node() { all_nodes | head -n 1; }

locate() {
	dir=$(cd "$root" && pwd)
	pg=$(entry node-service) db=$(entry service) starter=$(entry starter-service)
	state=$HOME/.deploy-$project-$db
	override=$place/$(entry override) machine_file=$place/$own/machine.yml
}

# compose_in DIRECTORY WHICH ARGUMENT... runs Compose with all files, or with the user's own.
compose_in() (
	cd "$1/$place"
	which=$2
	shift 2
	options=''
	while IFS= read -r file; do
		if [ "$which" = all ] || [ "$file" != "$(entry override)" ]; then options="$options -f $(quoted "$file")"; fi
	done <<-END
		$(entry file)
	END
	eval "docker compose ${project:+-p $project} $options $(quoted_entries option) $(quoted "$@")"
)

compose() { compose_in "$dir" all "$@"; }
read_config() { config=$(compose_in "$1" all config "$pg"); }

# bring_up SERVICE... starts no other service, and leaves the image as it is. The old server may need long for its last checkpoint.
bring_up() { compose up -d --no-deps --no-build --pull never --timeout "$limit" "$@"; }

is_secret() { entry secret | grep -qxF -e "${1#"$place"/}"; }
has_gateway() { ! is_witness "$node"; }

# is_installed: the machine's files describe a node of several machines. Before that, they describe the server or a swap on one host.
is_installed() { [ -f "$dir/$machine_file" ] && grep -qsF "$own/machine.yml" "$dir/$override"; }

# is_in_place DIRECTORY: its override lets the user's service itself run a node. deploy replaces that like a single server.
is_in_place() { grep -qs PGQUORUM_IN_PLACE "$1/$override"; }

# is_superseded FILE: what init rewrites at each run holds nobody's edits. Nor does the override of a swap on one host, or init
# would have refused.
is_superseded() {
	case $1 in
		"$override" | "$machine_file") ! is_installed ;;
		*.env) false ;;
		"$place/$own"/*) ! is_secret "$1" ;;
		*) false ;;
	esac
}

# one_host_nodes prints the containers of a swap on one host. Their services are the first node's name with each number, but the
# user may have a service of such a name too.
one_host_nodes() {
	stem=$(first_node | sed 's/[0-9]*$//')
	all=$(docker ps -a -f "label=com.docker.compose.project=$project" --format '{{.ID}} {{.Label "com.docker.compose.service"}}')
	for container in $(echo "$all" | sed -n "s/ ${stem}[1-5]$//p"); do
		if docker inspect -f '{{.Config.Env}}' "$container" | grep -q PGQUORUM_SHARE_SOCKETS=; then echo "$container"; fi
	done
}

# run_program OPTIONS IMAGE ARGUMENT... runs pgquorum in a container of its own.
run_program() {
	options=$1
	shift
	# shellcheck disable=SC2086 # a list
	docker run $options -v "$state/new/$place/$(entry program):/usr/local/bin/pgquorum:ro" --no-healthcheck --entrypoint /usr/local/bin/pgquorum "$@"
}

# run_drift IMAGE OPTION...
run_drift() {
	shift
	"$state/new/$place/$(entry program)" drift -spread "$@"
}

# node_network PORT... publishes ports as the node will. That fails on a machine that lacks its address.
node_network() {
	for port; do printf -- '-p %s:%s ' "$(endpoint "$node" "$port")" "$port"; done
}

# on_host PATH is a path of the compose file, as Docker gets it.
on_host() {
	case $1 in
		/*) echo "$1" ;;
		\~/*) echo "$HOME/${1#??}" ;;
		*) echo "$dir/$place/${1#./}" ;;
	esac
}

# -- Checks.

# check_files refuses what would lose a file or start a second database, and prints facts about the machine.
check_files() {
	check_place
	check_socket /var/run/docker.sock
	check_edits
	check_shared_files
	read_config "$state/new" || fail "$node: Compose rejects the files. Correct them. It needs version 2.26 or later."
	former=$(one_host_nodes)
	if ! is_installed && [ -n "$former$(containers "$db" -a)" ]; then
		echo "state alone"
	else
		echo "state $(node_state)"
	fi
	if is_installed; then echo "installed yes"; fi
	if is_ready; then echo "ready yes"; fi
	if [ -n "$former" ]; then echo "swapped yes"; fi
	echo "raft $(entry raft-port)"
	is_witness "$node" || echo "postgres $(entry postgres-port)"
	echo "user $(setting user | grep -vx root || echo postgres)"
	echo "variables $(describe_service "$state/new")"
	print_facts
}

# describe_service DIRECTORY sums up the image and variables of the user's service, into which the shell's variables may have gone.
describe_service() (
	config=$(compose_in "$1" own config "$db")
	section "$db" | sed -n '/^    image:/p; /^    environment:/,/^    [^ ]/{/^      /p;}' | checksum
)

check_place() {
	existing=$dir/$place
	while [ ! -e "$existing" ]; do existing=$(dirname "$existing"); done
	[ -w "$existing" ] || fail "$node: $(id -un) cannot write to $dir/$place. Run there: sudo install -d -o $(id -un) $(quoted "$dir/$place")"
	if [ "$node" != "$here" ] && [ -e "$dir/$place/$own/$marker" ]; then
		fail "$node: the machine shares the project's directory with this one. Each needs its own, on its own disk."
	fi
	for container in $(containers "$db" -a; containers "$pg" -a); do
		started_in=$(docker inspect -f '{{index .Config.Labels "com.docker.compose.project.working_dir"}}' "$container")
		[ "$(realpath "$started_in" 2>/dev/null)" = "$(realpath "$dir/$place" 2>/dev/null || echo missing)" ] ||
			fail "$node: the project $project was started in $started_in, but deploy needs it in $dir/$place, as on all machines."
	done
	deployed=$dir/$place/$own/deployed
	if [ -f "$deployed" ] && ! grep -qF " $(address "$here") " "$deployed"; then
		fail "$node: the last deploy did not include $(address "$here"), so the files here may be outdated. Run deploy on $(address "$node")."
	fi
	for other in $(all_nodes | grep -vx "$node"); do
		! grep -qsF "for the machine $(address "$other"). " "$dir/$machine_file" ||
			fail "$node: $(address "$node") has the files of $other. It is a second address of $(address "$other"), or a copy of that machine. Give a new one."
	done
	is_witness "$node" || entry needs | while IFS= read -r path; do
		[ -e "$(on_host "$path")" ] || fail "$node: the service needs $path, which deploy does not copy. Put it on the machine, with its owner and mode."
	done
}

# check_socket PATH: without it the starter would fail after the node has changed, and so would each `docker compose up`.
check_socket() {
	[ -S "$1" ] || fail "$node: Docker has no socket at $1, where the service $starter needs it." \
		"Let Docker listen there too: add '-H unix://$1' to the options of dockerd, or that address to \"hosts\" in its daemon.json."
}

# check_rules SERVICE checks pg_hba.conf of the Postgres that this service runs, or leads to.
check_rules() {
	server=$(running "$1")
	[ -n "$server" ] || fail "$node: the database must run, so that deploy can check it. Run 'docker compose up -d $1', and deploy again."
	check_trust
	check_admission
}

# query_server SQL asks the database in the container $server, as its superuser.
query_server() {
	# shellcheck disable=SC2016 # for the container's shell
	login='
		export PGUSER="${1:-${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}}"
		export PGPASSWORD="${2:-${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}}"
		port=$(ls -a /var/run/postgresql | sed -n "s/^.s.PGSQL.\([0-9]*\)$/\1/p" | head -n 1)
		psql -XAtw -U "${PGUSER:-postgres}" ${port:+-p "$port"} -d template1 -c "$0"'
	for account in '' postgres; do # the second is for peer authentication
		if docker exec ${account:+-u $account} "$server" sh -c "$login" "$1" "${PGUSER:-}" "${PGPASSWORD:-}" 2>"$state/said"; then return; fi
	done
	fail "$(cat "$state/said")" "$node: deploy cannot read the server's access rules. Run it on that machine, with a superuser in PGUSER and PGPASSWORD."
}

# check_trust refuses access rules that the Compose network has made harmless so far. Only the server knows all files that hold rules.
check_trust() {
	rules=$(query_server "SELECT 'line ' || line_number || ': ' || address FROM pg_hba_file_rules WHERE type <> 'local' AND auth_method = 'trust'
		AND NOT (address = 'localhost' OR address LIKE '127.%' AND netmask LIKE '255.%' OR address = '::1' AND netmask LIKE '%:ffff')")
	[ -z "$rules" ] ||
		fail "$node: pg_hba.conf admits clients from the network without a password, and the nodes would open that to other machines:" "$rules" \
			"Give your roles passwords, replace trust by scram-sha-256 in those rules, reload the server, and deploy again."
}

# check_admission refuses rules that know only the Compose network. A gateway reaches another machine's node from its own machine's
# address, so the application would be locked out at the first failover. A rule with a host's name may match.
check_admission() {
	addresses=$(entry machine | awk '$3 == "data" {print $2}' | paste -sd, -)
	unlisted=$(query_server "SELECT string_agg(host(machine), ', ') FROM unnest('{$addresses}'::inet[]) machine WHERE NOT EXISTS (
		SELECT FROM pg_hba_file_rules WHERE type <> 'local' AND auth_method <> 'reject'
			AND database <> '{replication}' AND user_name[1] NOT LIKE 'pgquorum%'
			AND CASE WHEN netmask IS NULL THEN address NOT IN ('samehost', 'samenet', 'localhost')
				WHEN family(address::inet) <> family(machine) THEN false
				ELSE machine & netmask::inet = address::inet & netmask::inet END)")
	[ -z "$unlisted" ] || fail "$node: pg_hba.conf has no rule for clients from $unlisted, so your application could not follow a failover." \
		"Add rules with a password for those addresses, reload the server, and deploy again."
}

# data_source DIRECTORY prints the host directory or the volume that those files give the node for its data, if that exists.
data_source() {
	if [ -n "$(entry data-directory)" ]; then
		directory=$(on_host "$(entry data-directory)")
		[ ! -d "$directory" ] || echo "$directory"
		return
	fi
	read_config "$1"
	key=$(section "$pg" | awk -v mount="$(entry data-mount)" '$1 == "source:" {source = $2} $1 == "target:" && $2 == mount {print source}')
	volume=$(section "$key" volumes | sed -n 's/^    name: //p')
	if docker volume inspect "$volume" >/dev/null 2>&1; then echo "$volume"; fi
}

# check_no_database IMAGE is for a new machine. Its node would offer such data to the cluster, or stand aside for it.
check_no_database() {
	source=$(data_source "$state/new")
	[ -n "$source" ] || return 0
	found=$(docker run --rm --network none -u 0 -v "$source:/found:ro" --entrypoint find "$1" \
		/found -maxdepth 5 -path '*/global/pg_control' ! -path '*/pgquorum-cluster/*')
	[ -z "$found" ] || fail "$node: $source already has a database. If it is the one to keep, start it, and name that machine first in --hosts." \
		"Otherwise move it away."
}

# in_shared_directory IMAGE USER COMMAND FILE runs a command on a file in the backup directory, with the rights of Postgres.
in_shared_directory() {
	quietly docker run --rm --network none -u "$2" --mount "type=bind,source=$(entry shared),target=/shared" --entrypoint "$3" "$1" "/shared/$4"
}

# -- Steps.

make_data_directory() {
	[ "$(entry unprivileged)" = yes ] && [ -n "$(entry data-directory)" ] || return 0 # otherwise Docker and the node see to it
	directory=$(on_host "$(entry data-directory)")
	[ -d "$directory" ] || { mkdir -p "$directory" && chmod 1777 "$directory"; }
}

# start_node [OPTION...] also replaces what has served on this machine alone, which must let go of the data.
start_node() {
	make_data_directory || return
	former=$(one_host_nodes)
	if [ -z "$former" ] && ! runs_single_server; then
		bring_up "$@" "$pg"
		return
	fi
	compose up --no-start --no-deps --no-build --pull never "$pg" || return # before the pause begins
	# shellcheck disable=SC2086 # a list
	[ -z "$former" ] || { docker stop $former && docker rm $former; } || return
	bring_up "$pg" "$db"
}

# runs_single_server: the service's container is not the gateway of this layout yet, which alone mounts the node's sockets.
runs_single_server() {
	server=$(containers "$db" -a)
	[ -n "$server" ] && ! docker inspect -f '{{range .Mounts}}{{.Destination}} {{end}}' "$server" | grep -qF "/run/pgquorum-nodes/$pg "
}

start_gateway() { bring_up "$db"; }
start_beside_gateway() { :; } # the other services are the user's to start
start_starter() { quietly bring_up "$starter" || fail "runs, but $starter does not start. Correct the cause, and deploy again."; }

# start IMAGE waits for nothing, because the node may need others that have yet to start.
start() {
	begin_trial "$1"
	quietly start_node || roll_back "$pg"
}

phase() { ask "$pg" status --json 2>/dev/null | sed -n 's/^  "phase": "\(.*\)".*/\1/p' | grep .; }

# refuses_data: the node stands aside, or the bootstrap waits for this very node, which then gives its reason.
refuses_data() { ask "$pg" status --json 2>/dev/null | grep -q -e '^  "phase": "waiting"' -e "^  \"forming\": .*waiting for $node: "; }

has_decided() { refuses_data || phase | grep -qvx forming; }

# await COMMAND... repeats it until it succeeds, for as long as the node runs.
await() {
	end=$(($(date +%s) + limit))
	until "$@"; do
		[ "$(date +%s)" -lt $end ] && [ -n "$(running "$pg")" ] || return 1
		sleep 1
	done
}

# stand_by IMAGE starts a node that waits for the first one. It takes a new container, because one that has left a cluster stays idle.
stand_by() {
	rm -rf "$state/good"
	begin_trial "$1"
	quietly start_node --force-recreate || roll_back "$pg"
	found=$(await phase) || roll_back "$pg"
	if [ "$found" != forming ]; then
		ask "$pg" status || :
		fail "cannot join a new cluster with what its volume has. The server was left as it is."
	fi
	echo "waits for $(first_node)"
}

# adopt IMAGE replaces the single server by the first node. If that does not take the data, the server comes back.
adopt() {
	rm -rf "$state/good" "$state/trial"
	begin_trial "$1"
	echo "stopping the server, and starting the first node on its data"
	if quietly start_node; then
		if ! await has_decided; then
			compose logs --no-log-prefix --tail 15 "$pg" || :
			fail "has formed no cluster yet. Deploy again to wait longer, or go back with '$own/deploy leave'."
		fi
		refuses_data || return 0
	fi
	ask "$pg" status || :
	return_to_single_server as-found
	fail "did not take the data, so the single server runs again. Correct the cause, and deploy again."
}

# gather IMAGE reduces a swap on one host to its first node, and then opens that to the other machines.
gather() {
	(
		pg=$node
		keep_only "$node"
		[ "$(members)" = "$node" ] || fail "still has other members, without which it could not restart. Deploy again."
	)
	rm -rf "$state/good" "$state/trial"
	echo "restarting with ports for the other machines"
	start "$1"
}

# members [LINKED] prints the names of the cluster's members, or of those whose field linked is true or false.
members() {
	ask "$pg" status --json | awk -F'"' -v linked="${1:-}" '
		/^  "/ { inside = $2 == "members" }
		inside && /^      "name":/ { name = $4 }
		inside && /^      "linked":/ && $3 ~ linked { print name }'
}

await_primary() {
	ask "$pg" status --wait primary --timeout 15s >/dev/null 2>&1 || ask "$pg" status --wait primary --timeout "${limit}s" >/dev/null
}

# remove_members LINKED NODE... removes such members, except the nodes that are named.
remove_members() {
	linked=$1
	shift
	for member in $(members "$linked"); do
		if is_among "$member" "$@"; then continue; fi
		if status_has primary "$member"; then quietly ask "$pg" switchover "$1"; fi
		quietly ask "$pg" member remove "$member"
		echo "removed $member from the cluster. Its volume is left as it was."
	done
}

# keep_only NODE... removes absent members first, because the cluster would refuse to do without one that runs.
keep_only() {
	await_primary
	remove_members false "$@"
	remove_members true "$@"
}

# admit lets the nodes of the manifest join. A member that is gone for good would keep the cluster from becoming redundant.
admit() {
	await_primary
	# shellcheck disable=SC2046 # a list
	remove_members false $(all_nodes)
	for name in $(all_nodes); do
		# shellcheck disable=SC2046 # a list
		is_among "$name" $(members) || quietly ask "$pg" member add "$name"
	done
}

# dismiss removes the members that the manifest does not have.
dismiss() {
	# shellcheck disable=SC2046 # a list
	keep_only $(all_nodes)
}

remove_containers() {
	for service; do
		for container in $(containers "$service" -a); do
			quietly docker stop "$container"
			quietly docker rm "$container"
		done
	done
}

# retire is for a machine that --hosts no longer names. Its gateway stays, for an application that still runs there.
retire() {
	remove_containers "$starter" "$pg"
	echo "stopped the node on $1. Its volume is left as it was. Run 'docker compose down' there once the application has moved."
}

note_deployed() { printf '%s\n' "$manifest" >"$dir/$place/$own/deployed"; }

node_has_run() {
	container=$(containers "$pg" -a)
	[ -n "$container" ] && [ "$(docker inspect -f '{{.State.StartedAt}}' "$container" | cut -c1-4)" != 0001 ]
}

# return_to_single_server [as-found] can be repeated. The override goes only after the node has returned every commit to the server's
# directory. With as-found, a server that was a node in place is one again.
return_to_single_server() {
	if is_installed; then
		if node_has_run; then
			[ -n "$(running "$pg")" ] || quietly docker start "$(containers "$pg" -a)"
			await phase >/dev/null || fail "does not answer: see 'docker compose logs $pg'."
			ask "$pg" leave --timeout "${limit}s" >"$state/said" || fail "$(cat "$state/said")" "has not left."
			grep '^note:' "$state/said" || :
		fi
		if [ "${1:-}" = as-found ] && is_in_place "$state/undo/found"; then
			cp "$state/undo/found/$override" "$dir/$override"
		elif [ "$(entry after-leave)" = empty ]; then
			echo 'services: {}' >"$dir/$override"
		else
			rm "$dir/$override"
		fi
	fi
	remove_containers "$starter" "$pg"
	if is_in_place "$dir"; then loaded=all; else loaded=own; fi
	quietly compose_in "$dir" $loaded up -d --no-deps "$db"
	rm -f "$dir/$machine_file" "$dir/$place/$own/deployed"
	rm -rf "$state/good" "$state/good.yml" "$state/trial" "$state/undo"
}

# leave_here is the first machine's part of deploy leave.
leave_here() {
	if is_installed; then
		[ -n "$(containers "$pg" -a)" ] || quietly bring_up "$pg"
	elif grep -qs PGQUORUM_PEERS "$dir/$override"; then
		fail "has a cluster on one host, which deploy has not spread. $(entry override) says how to leave it."
	fi
	return_to_single_server
	echo "runs the single server, with every commit"
}

# leave_elsewhere keeps the files, with which Compose can still remove the application and the volumes.
leave_elsewhere() {
	remove_containers "$starter" "$db" "$pg"
	rm -f "$dir/$place/$own/deployed"
	echo "stopped the database's containers"
	is_installed || return 0
	source=$(data_source "$dir")
	[ -z "$source" ] || echo "the node's old data is in $source"
}

# forget_hosts makes the next init a swap on one host again.
forget_hosts() { rm -f "$dir/$place/$own/manifest"; }
