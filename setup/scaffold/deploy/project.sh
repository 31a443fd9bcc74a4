# ---- The same layout, on the machine where you run deploy.

usage='usage: deploy [--timeout SECONDS] [--restart-gateways]   install or update the database on all machines
       deploy --hosts ADDRESS,ADDRESS,...                replace, add or remove one machine: list all that are to have a node
       deploy leave [--timeout SECONDS]                  go back to a single server, on the first machine
SECONDS is how long to wait for each node (default 300). --restart-gateways also updates the gateways that could go on as they are.'

is_command() { [ "$1" = deploy ] || [ "$1$hosts" = leave ]; }

read_layout() {
	own=${PWD##*/}
	cd ..
	read_manifest
	if [ "$command" = deploy ]; then refresh; fi
	nodes=$(all_nodes) first=$(first_node) marker=.${work##*/}
	find_this_machine
	case $PWD/ in
		"${HOME%/}"/?*) root=. place=${PWD#"${HOME%/}"/} ;;
		*) root=/ place=${PWD#/} ;;
	esac
	project=''
	config=$(compose_in "$(root_here)" own config) || fail "Compose rejects the project's files. Correct them."
	project=$(configured_project)
	images=pgquorum-deploy-$(echo "$project $(entry service)" | checksum) # not every name of a project can name an image
}

root_here() { (cd && cd "$root" && pwd); }

read_manifest() {
	[ -f "$own/manifest" ] || fail "The project has no other machines. 'pgquorum init --from FILE --hosts ADDRESSES' names them."
	manifest=$(cat "$own/manifest")
	[ "$(entry format)" = 1 ] || fail "$own/manifest is of another version of pgquorum than this script. Repeat init."
}

# refresh repeats init, which checks the compose file as it is now, and finds the files that it needs.
refresh() {
	[ "$(uname -s)" = Linux ] || fail "Run init and deploy on one of the machines, in the project's directory."
	if [ -n "$hosts" ]; then
		cp "$own/init.json" "$work/init.json"
		if_refused=take_back_hosts
	fi
	repeat_init ${hosts:+"$hosts"}
	read_manifest
	[ -z "$(entry compose-file)" ] || fail "Compose does not load $(entry override) yet. Put this line into .env, and deploy again:" \
		"  COMPOSE_FILE=$(entry compose-file)"
}

repeat_init() { eval "$(quoted "./$(entry program)") $(quoted_entries refresh) --dir . $(quoted "$@")" >/dev/null; }

# take_back_hosts keeps a refused list from the next run, and from git.
take_back_hosts() {
	! cmp -s "$work/init.json" "$own/init.json" || return 0
	rewrite_file "$work/init.json" "$own/init.json" && repeat_init
}

advise_on_absence() {
	list=$(for each in $nodes; do if [ "$each" = "$1" ]; then echo NEW_ADDRESS; else address "$each"; fi; done | paste -sd, -)
	echo "To put another machine in its place, run: $own/deploy --hosts $list"
}

find_this_machine() {
	addresses=$({ PATH=$PATH:/usr/sbin:/sbin ip -o address || hostname -I; } 2>/dev/null | tr -s ' /' '\n')
	for here in $nodes; do
		if echo "$addresses" | grep -qxF "$(address "$here")"; then return; fi
	done
	fail "This machine has none of the addresses of --hosts. Run deploy on one that has, in the project's directory."
}

# print_layout gives the script on a machine the variables that read_layout has set.
print_layout() { print_variables manifest root place own project images here marker; }

# -- The files.

# from_root PATH names a file of the project from root. It fails for one that is not below root, or is named from /.
from_root() {
	case $1 in /* | \~*) return 1 ;; esac
	absolute=$(cd "$(dirname "./$1")" && pwd)/${1##*/}
	top=$(root_here)
	case $absolute in "${top%/}"/*) echo "${absolute#"${top%/}"/}" ;; *) return 1 ;; esac
}

# holds_output PATH: a large directory to which the service may write has dumps or logs, and nothing that it needs.
holds_output() {
	[ -d "$1" ] && entry writable | grep -qxF -e "$1" && [ "$(du -sk "./$1" 2>/dev/null | cut -f1)" -gt 10240 ] || return 1
	echo "$1 is not copied, because the service may write to it, and it has over 10 MB. Mount it with :ro if the service needs it." >&2
}

# collect_files fills $work/files with what every machine gets. What a copy would spoil becomes the user's job, as a further line
# of the manifest: a file outside root, and one that only another user may read, such as a key that belongs to Postgres.
collect_files() {
	top=$(root_here) owner=$(stat -c %u "$own")
	{ entry copy; entry secret; } | while IFS= read -r path; do
		if [ ! -e "$path" ] || holds_output "$path"; then continue; fi
		if name=$(from_root "$path") && [ -z "$(find -L "./$path" ! -user "$owner" ! -user "$(id -u)" ! -perm -004 -prune)" ]; then
			(cd "$top" && find -L "./$name" -type f) | sed 's|/\./|/|g; s|^\./||' | copy "$top" "$work/files"
		else
			echo "needs $path"
		fi
	done >"$work/uncopied"
	cp "$own/override.yml" "$work/files/$place/$(entry override)"
	manifest=$(printf '%s\n' "$manifest" | cat - "$work/uncopied"; print_file_roles)
}

# print_file_roles names those of the collected files from root that have a role.
print_file_roles() {
	entry role | while read -r role path; do
		[ -e "$work/files/$place/$path" ] && name=$(from_root "$path") || continue
		printf 'file-role %s %s\n' "$role" "$name"
	done
}

send_files_of_node() {
	cp "$own/machines/$node.yml" "$work/files/$place/$own/machine.yml"
	send_files "$work/files" ".deploy-$project-$(entry service)"
}

# build_image builds what `docker compose up` would: only an image that is missing.
build_image() {
	[ -n "$(entry build)" ] || return 0
	pg=$(entry node-service)
	cp "$own/machines/$here.yml" "$work/files/$place/$own/machine.yml"
	read_config "$work/files"
	if docker image inspect "$(setting image)" >/dev/null 2>&1; then return; fi
	for service in $(entry build); do
		echo "building $service"
		if [ "$service" = "$pg" ]; then
			quietly compose_in "$work/files" all build "$service"
		else
			quietly compose_in "$(root_here)" own build "$service"
		fi
	done
}

# -- Checks across the machines.

check_project() {
	variables=$(db=$(entry service) && describe_service "$(root_here)")
	for node in $nodes; do
		[ "$(fact "$node" variables)" = "$variables" ] ||
			fail "$node: the service would have another image or other variables there. If your shell sets some, put them into .env."
	done
}

# check_architecture comes before the image, which a registry may have for each architecture.
check_architecture() {
	found=$(on "$node" docker version -f '{{.Server.Arch}}')
	[ "$found" = "$(entry architecture)" ] ||
		fail "$node: the machine is $found, but the project's pgquorum and its data are for $(entry architecture). All machines need one architecture."
}

# check_one_database refuses unless the data is either on the first machine alone, or in the cluster.
check_one_database() {
	for node in $(nodes_that_are alone); do
		[ "$node" = "$first" ] || fail "$node: the project has a database of its own there, and only that of the first machine is kept." \
			"Name the machine first in --hosts, or run 'docker compose down' there and move its data away."
	done
	if [ "$(fact "$first" state)" != alone ]; then
		[ -n "$(nodes_with installed)" ] || fail "$first: the project $project has no database there. Run 'docker compose up -d $(entry service)', and deploy again." \
			"If you start it with -p NAME, put COMPOSE_PROJECT_NAME=NAME into .env."
		return
	fi
	for node in $(nodes_with ready); do
		fail "$first has a database of its own, but $node serves in a cluster. Stop the one that you do not want, and move its data away."
	done
}

# check_access_rules asks the database whenever a machine is new to it. Every node has the cluster's rules.
check_access_rules() {
	if [ "$(fact "$first" state)" = alone ]; then
		on "$first" check_rules "$(entry service)"
		return
	fi
	[ -n "$(new_machines)" ] || return 0
	for node in $(nodes_with ready); do
		if is_witness "$node"; then continue; fi
		on "$node" check_rules "$(entry node-service)"
		return
	done
	# An interrupted first run has checked the rules before it stopped the server.
	[ ! -f "$own/deployed" ] || fail "No node with data serves, so deploy cannot check the access rules for the new machine." \
		"Start a majority of the old machines' nodes, or recover as in docs/guides/troubleshooting.md#loss-of-the-majority, and deploy again."
}

# is_newcomer NODE: --hosts has its address, and the last deploy had not.
is_newcomer() { ! grep -qsF " $(address "$1") " "$own/deployed"; }

new_machines() {
	for each in $nodes; do
		if is_newcomer "$each"; then address "$each"; fi
	done
}

nodes_with() {
	for each in $nodes; do
		if [ "$(fact "$each" "$1")" = yes ]; then echo "$each"; fi
	done
}

check_volumes() {
	for node in $(nodes_that_are absent); do
		[ -n "$(fact "$node" installed)" ] || on "$node" check_no_database "$(fact "$node" tag)"
	done
}

in_backups() { on "$1" in_shared_directory "$(fact "$1" tag)" "$(fact "$1" user)" "$2" "$marker"; }

# check_backup_directory leaves a file on one machine, and looks for it on the others.
check_backup_directory() {
	[ -n "$(entry shared)" ] || return 0
	in_backups "$first" touch || fail "$first: Postgres cannot write to the backup directory $(entry shared). Its UID is usually 999, and 70 on Alpine."
	apart=''
	for node in $nodes; do
		is_witness "$node" || in_backups "$node" cat 2>/dev/null || apart="$apart $node"
	done
	in_backups "$first" rm
	[ -z "$apart" ] || fail "The backup directory $(entry shared) of $first is not the same on:$apart." \
		"Mount one share there on all data machines, or give init a bucket with --backup."
}

print_firewall_rules() {
	echo "The nodes publish the ports $1 on their addresses. A firewall between the machines must admit those, and should close them to others."
}

# endpoints_to_dial leaves out the machine's own node, which its gateway reaches within the project's network.
endpoints_to_dial() { grep -v "^$node " | cut -d' ' -f2; }

# -- Changes.

# open_first_machine takes the database from the first machine alone to a node that the others can reach.
open_first_machine() {
	if [ -n "$(fact "$first" swapped)" ]; then
		step "$first" gather # the other machines cannot start before, because its nodes have their names
		return
	fi
	# shellcheck disable=SC2046 # a list
	together stand_by $(all_nodes | grep -vx "$first")
	step "$first" adopt
}

# former_machines prints the name and address of each machine that the last deploy had, and --hosts no longer has.
former_machines() {
	[ -f "$own/deployed" ] || return 0
	sed -n 's/^machine //p' "$own/deployed" | while read -r name at _; do
		entry machine | grep -qF " $at " || echo "$name $at"
	done
}

# on_former ADDRESS NODE FUNCTION ARGUMENT... is the function on, for such a machine.
on_former() (
	manifest=$(printf '%s\n' "$manifest" | grep -v "^machine $2 "; echo "machine $2 $1 data") here=''
	shift
	on "$@"
)

# find_predecessors notes the former machines whose node still runs. Until it stops, no other can take its name.
find_predecessors() {
	former_machines | while read -r name at; do
		if [ -n "$(on_former "$at" "$name" running "$(entry node-service)" 2>/dev/null)" ]; then echo "$name $at"; fi
	done >"$work/predecessors"
}

predecessor() { sed -n "s/^$1 //p" "$work/predecessors"; }

# start_missing_nodes starts them together, because they may need each other.
start_missing_nodes() {
	missing='' stopped=''
	for node in $(nodes_that_are absent down alone); do
		[ -z "$(predecessor "$node")" ] || continue
		missing="$missing $node"
		[ -z "$(fact "$node" installed)" ] || stopped="$stopped $node"
	done
	# shellcheck disable=SC2086 # a list
	together start $stopped
	on "$member" to_the_end admit
	# shellcheck disable=SC2086 # a list
	together apply $missing
}

# leaving_primary prints the primary's name if that is on a former machine.
leaving_primary() {
	while read -r name _; do
		if on "$member" status_has primary "$name"; then echo "$name"; fi
	done <"$work/predecessors"
}

# retire_predecessors replaces the running machines one at a time, and then removes those without a successor.
retire_predecessors() {
	for node in $nodes; do
		at=$(predecessor "$node")
		[ -n "$at" ] || continue
		on "$member" await_redundancy || fail "$node stays on $at, because the cluster is not redundant."
		on_former "$at" "$node" to_the_end retire "$at"
		step "$node" apply
	done
	on "$member" to_the_end dismiss
	while read -r name at; do
		# shellcheck disable=SC2086 # a list
		is_among "$name" $nodes || on_former "$at" "$name" to_the_end retire "$at"
	done <"$work/predecessors"
}

check_all() {
	collect_files
	build_image
	check_logins
	for node in $nodes; do check_architecture; done
	# A machine that sees this file shares the directory.
	: >"$own/$marker"
	leftover=$PWD/$own/$marker
	check_machines
	check_project
	check_one_database
	check_access_rules
	deliver_images
	check_volumes
	check_backup_directory
	check_ports
	find_predecessors
}

deploy() {
	check_all
	choose_heirs
	begin_changes
	if [ "$(fact "$first" state)" = alone ]; then
		open_first_machine
		member=$first
	else
		member=$({ nodes_that_are up; nodes_with installed; } | head -n 1) # the node that takes the commands
	fi
	start_missing_nodes
	leaving=$(leaving_primary)
	if [ -n "$leaving" ]; then # its heir restarts first, or the primary would move twice
		update_in_turn
		on "$member" to_the_end hand_over "$leaving"
		retire_predecessors
	else
		retire_predecessors
		update_in_turn
	fi
	for node in $nodes; do on "$node" note_deployed; done
	echo
	echo "The database runs on all machines. To start the application on another, put its files there, and run 'docker compose up -d'."
}

leave() {
	remote "$first" "mkdir -p -m 700 .deploy-$project-$(entry service)" </dev/null ||
		fail "$first: cannot log in with 'ssh $(address "$first")'. To keep the data on another machine, name that first in --hosts, and deploy."
	begin_changes
	on "$first" to_the_end leave_here
	for node in $nodes; do
		[ "$node" != "$first" ] || continue
		on "$node" to_the_end leave_elsewhere ||
			echo "$node: once the machine is back, run 'docker compose down' there."
	done
	on "$first" forget_hosts
	on "$here" forget_hosts
	echo
	echo "Only $(address "$first") has a database now, so send your users there, and run 'docker compose down' on the other machines."
	echo "Once you have checked your newest rows, delete the old data on those, and only there. 'down -v' would delete your application's volumes too."
}

main "$@"
