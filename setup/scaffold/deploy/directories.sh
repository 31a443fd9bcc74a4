# ---- The layout of `pgquorum init --hosts`. Each directory beside this script goes to the home directory of its machine, and has the
# node pg and the gateway db. See docs/guides/layouts.md#machines-of-its-own.

usage='usage: ./deploy [--timeout SECONDS] [--restart-gateways]
SECONDS is how long to wait for each node (default 300). --restart-gateways also updates the gateways that could go on as they are.'
images=pgquorum-deploy

# -- On a machine.

locate() {
	dir=$node state=.deploy-$node pg=pg db=db project=''
	if [ -f "$dir/docker-compose.yml" ] && read_config "$dir" 2>/dev/null; then project=$(configured_project); fi
}

compose() { (cd "$dir" && docker compose "$@"); }
read_config() { config=$(cd "$1" && docker compose config); }
is_secret() { case $1 in .secrets/*) true ;; *) false ;; esac; }
is_superseded() { false; }
replaced_files() { files "$state/new"; files "$state/good"; }
has_gateway() { true; }
start_starter() { :; } # nothing here is bound to the machine's address
node_network() { echo --network host; }

# run_program OPTIONS IMAGE ARGUMENT... runs pgquorum in a container of its own.
run_program() {
	options=$1
	shift
	# shellcheck disable=SC2086 # a list
	docker run $options --entrypoint pgquorum "$@"
}

# run_drift IMAGE OPTION... fails with an image whose pgquorum lacks the command, and Compose alone then decides about restarts.
run_drift() {
	image=$1
	shift
	run_program "--rm -i --network none" "$image" drift "$@"
}

# check_files refuses to lose a secret, an edit or the volumes, and prints facts about the machine.
check_files() {
	if [ -d "$state/good" ] && [ -d "$dir" ] && [ ! -f "$dir/docker-compose.yml" ]; then
		fail "$dir/docker-compose.yml was removed on the machine, as after pgquorum leave, so another server may use the volume." \
			"To run a node there again, stop that server, and put the file back."
	fi
	check_edits
	[ ! -f "$dir/docker-compose.yml" ] || read_config "$dir" || fail "$node: Compose rejects the files on the machine. Correct them there."
	found=$(node_state)
	read_config "$state/new" || fail "$node: Compose rejects the files. Correct them."
	if [ "$found" != absent ] || [ -d "$state/good" ]; then
		[ "${project:-$(configured_project)}" = "$(configured_project)" ] ||
			fail "$node: a new COMPOSE_PROJECT_NAME would start with an empty volume. Set it back to $project."
	fi
	echo "state $found"
	echo "raft $(setting PGQUORUM_RAFT_PORT 7432)"
	setting PGQUORUM_ROLE | grep -qi witness || echo "postgres $(setting PGPORT 5432)"
	print_facts
}

install_files() { switch_files "$state/new"; }

# switch_files DIRECTORY
switch_files() {
	files "$1" | copy "$1" "$dir"
	obsolete_files "$1" | while IFS= read -r file; do rm -f "$dir/$file"; done
	locate # a new machine has had no project so far
}

# keep_present_files also serves a cluster that was started without this script.
keep_present_files() { files "$state/new" | copy "$dir" "$state/good"; }
keep_present_config() { :; }

start_node() { compose up -d --no-deps pg; }
start_gateway() { compose up -d; }

# shellcheck disable=SC2046 # a list, which has at least the node
start_beside_gateway() { compose up -d --no-deps $(compose config --services | grep -vx db); }

# go_back SERVICE leaves the gateway alone if the node has failed before its turn.
go_back() {
	switch_files "$state/good" && name_image "$images:good" && rm -r "$state/trial" || return
	if [ "$1" = "$db" ]; then start_gateway; else start_beside_gateway; fi
}

print_addresses() {
	user=$(setting POSTGRES_USER postgres) page=$(setting PGQUORUM_API_PORT 8008)
	gateway=$(compose port db 5432 2>/dev/null | grep -m1 ':[1-9]' || echo db:5432)
	echo
	[ "$page" = 0 ] || echo "The status page is at http://127.0.0.1:$page/ while this runs: ssh -NL $page:$(setting PGQUORUM_LISTEN 127.0.0.1):$page $1"
	echo "On each machine, connect here, with the password in $dir/.secrets/postgres_password:"
	echo "  postgresql://$user@$gateway/$(setting POSTGRES_DB "$user")"
}

# -- On your computer.

is_command() { [ "$1$hosts" = deploy ]; }
advise_on_absence() { echo "To put another machine in its place, see docs/guides/layouts.md."; }

read_layout() {
	nodes='' here=''
	for file in */docker-compose.yml; do
		[ -f "$file" ] || fail "There is no machine's directory beside this script. 'pgquorum init --hosts' writes them."
		node=${file%/*}
		names_itself || fail "The directory $node is not named after one of its x-nodes. Move it elsewhere."
		nodes="$nodes $node"
	done
}

names_itself() {
	case $node in -* | *[!a-z0-9._-]*) return 1 ;; esac
	grep -qi "^x-nodes:.*[\"' ,]${node}[\"' ,]" "$node/docker-compose.yml"
}

# print_layout has nothing to tell a machine, because the node's name says it all.
print_layout() { :; }

# address NODE is the name itself for a node that DNS resolves.
address() { sed -n "s/^x-addresses:.*[[\"' ,]$1[:=]\([0-9a-fA-F.:]*\).*/\1/p" "$1/docker-compose.yml" | grep . || echo "$1"; }

is_newcomer() { [ "$(fact "$1" state)" = absent ]; }

send_files_of_node() { send_files "$node" ".deploy-$node"; }

# print_firewall_rules PORTS
print_firewall_rules() {
	echo "The firewalls must admit these, and should close ports 5432, 7432 and 8008 to others. With ufw, on each machine:"
	machines=$(for node in $nodes; do address "$node"; done)
	subnets=172.16.0.0/12 # Docker's, from which a gateway reaches its own machine's node
	case $machines in *:*) subnets="$subnets fd00::/8" ;; esac
	for from in $machines $subnets; do
		echo "  ufw allow proto tcp from $from to any port $1"
	done
}

# endpoints_to_dial keeps all, because a gateway reaches its own machine's node through the firewall too.
endpoints_to_dial() { cut -d' ' -f2; }

deploy() {
	check_logins
	check_machines
	deliver_images
	check_ports
	choose_heirs
	begin_changes
	# shellcheck disable=SC2046 # a list
	together apply $(nodes_that_are absent down) # they may need each other
	update_in_turn
	on "$node" print_addresses "$(address "$node")"
}

main "$@"
