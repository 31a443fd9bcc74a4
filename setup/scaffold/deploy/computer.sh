# ---- On your computer.
#
# The layout's function read_layout sets these variables:
#   nodes   the names of all nodes
#   here    the node of this very machine, if it has one
#   images  the repository in which machines keep the images of this script

over_ssh() { ssh -o ConnectTimeout=15 -o ServerAliveInterval=15 -o ControlMaster=auto -o ControlPersist=10m -S "$work/%C" "$1" "$2"; }

# remote NODE LINE runs a line in the home directory of a node's machine. Here, a session of its own keeps Ctrl-C from it.
remote() {
	if [ "$1" = "$here" ]; then
		setsid sh -c "cd && $2"
	else
		over_ssh "$(address "$1")" "$2"
	fi
}

# on NODE FUNCTION ARGUMENT... runs a function of this script there.
on() {
	{ print_layout; print_variables heirs restart_gateways; cat "$script"; } | remote "$1" "sh -s -- --on $(quoted "$limit" "$@")"
}

# print_variables NAME... prints assignments for the script on a machine.
print_variables() {
	for name; do
		eval "value=\$$name"
		# shellcheck disable=SC2154 # set by eval
		printf '%s=%s\n' "$name" "$(quoted "$value")"
	done
}

fact() { sed -n "s/^$2 //p" "$work/$1.facts"; }
endpoint() { echo "$(address "$1" | sed 's/.*:.*/[&]/'):$2"; }

# nodes_that_are STATE...
nodes_that_are() {
	for each in $nodes; do
		if is_among "$(fact "$each" state)" "$@"; then echo "$each"; fi
	done
}

check_logins() {
	for node in $nodes; do
		remote "$node" true </dev/null || fail "$node: cannot log in with 'ssh $(address "$node")'." \
			"Check that the machine is up. Its user, key and public address belong in ~/.ssh/config." "$(advise_on_absence "$node")"
		on "$node" check_docker
	done
}

# check_clocks reads each machine's clock between two readings of this one, which bounds its offset from both sides.
check_clocks() {
	for node in $nodes; do
		echo "$node $(date +%s) $(on "$node" date +%s | tail -n 1) $(date +%s)"
	done >"$work/clocks"
	skew=$(awk '
		{ least[$1] = $3 - $4; most[$1] = $3 - $2 }
		END {
			for (a in least) for (b in most)
				if (least[a] - most[b] > 5) print "The clock of " a " is " least[a] - most[b] " s ahead of " b "."
		}' "$work/clocks")
	[ -z "$skew" ] || fail "$skew" "Synchronize them, as with 'timedatectl set-ntp true'."
}

# send_files DIRECTORY STATE gives $node its new files. Only the format pax has room for every user ID.
send_files() {
	COPYFILE_DISABLE=1 tar -chf "$work/files.tar" --format pax --no-xattrs --exclude .DS_Store -C "$1" .
	# The lock waits for the last step of an interrupted run.
	remote "$node" "mkdir -p -m 700 $(quoted "$2") && cd $(quoted "$2") &&
		flock lock sh -c 'rm -rf new && mkdir new && tar -xmopf - -C new'" <"$work/files.tar"
}

check_machines() {
	check_clocks
	for node in $nodes; do
		echo "$node: checking $(address "$node")"
		send_files_of_node
		on "$node" check_files >"$work/$node.facts"
		check_image
	done
}

# check_ports is for machines whose node has yet to take its ports. A running cluster shows that they are open by being redundant.
check_ports() {
	newcomers=$(nodes_that_are absent alone)
	[ -n "$newcomers" ] || return 0
	print_firewall_rules "$(for node in $nodes; do fact "$node" postgres; fact "$node" raft; done | sort -u | paste -sd, -)"
	blocked=''
	for node in $(nodes_that_are up); do
		echo "$node $(endpoint "$node" "$(fact "$node" raft)")"
	done >"$work/endpoints"
	for node in $newcomers; do
		ports="$(fact "$node" postgres) $(fact "$node" raft)"
		# shellcheck disable=SC2086 # a list
		on "$node" listen "$(fact "$node" tag)" $ports || blocked=yes
		for port in $ports; do echo "$node $(endpoint "$node" "$port")"; done >>"$work/endpoints"
	done
	[ -n "$blocked" ] || for node in $nodes; do
		endpoints=$(endpoints_to_dial <"$work/endpoints")
		[ -n "$endpoints" ] || continue
		# shellcheck disable=SC2086 # a list, whose brackets are no pattern
		(set -f && on "$node" dial "$(fact "$node" tag)" $endpoints) 2>"$work/said" || blocked=yes
		sed "s/^/$node: /" "$work/said" >&2
	done
	for node in $newcomers; do on "$node" stop_listening; done
	[ -z "$blocked" ] || fail "The nodes need these ports, free and open to each other."
}

# step NODE FUNCTION changes a machine.
step() { on "$1" to_the_end "$2" "$(fact "$1" tag)"; }

# together FUNCTION NODE... takes a step on several machines at once.
together() {
	function=$1 pids='' failed=''
	shift
	for node; do
		step "$node" "$function" &
		pids="$pids $!"
	done
	for pid in $pids; do wait "$pid" || failed=yes; done
	[ -z "$failed" ] || exit 1
}

# choose_heirs keeps the primary from a machine that this run adds, which has a cold cache and has proved nothing yet.
choose_heirs() {
	settled='' has_newcomer=''
	for each in $nodes; do
		if is_newcomer "$each"; then
			has_newcomer=yes
		elif [ -n "$(fact "$each" postgres)" ]; then # a witness has none
			settled="$settled $each"
		fi
	done
	heirs=${has_newcomer:+$settled}
}

# update_in_turn takes the primary last, so that it changes once. This machine comes just before, because its files have no way back.
update_in_turn() {
	last=''
	for node in $(nodes_that_are up); do
		if on "$node" status_has primary "$node"; then
			last="$last $node"
		elif [ "$node" = "$here" ]; then
			last="$node $last"
		else
			step "$node" update
		fi
	done
	for node in $last; do step "$node" update; done
}

begin_changes() {
	if_refused=:
	outcome="deploy stopped. The next run continues from here."
	trap 'echo "A machine finishes the step that it has begun." >&2; exit 130' HUP INT TERM
}

finish() {
	[ $? = 0 ] || echo "$outcome" >&2
	"$if_refused" || :
	for socket in "$work"/*; do
		[ ! -S "$socket" ] || ssh -S "$socket" -O exit machine 2>/dev/null || :
	done
	rm -rf "$work" ${leftover:+"$leftover"}
}

read_arguments() {
	limit=300 command=deploy restart_gateways='' hosts=''
	while [ $# -gt 0 ]; do
		case $1 in
			--timeout=*) limit=${1#*=} ;;
			--timeout) limit=${2:-} && shift ;;
			--hosts=*) hosts=$1 ;;
			--hosts) [ $# -gt 1 ] || fail "$usage"; hosts=--hosts=$2 && shift ;;
			--restart-gateways) restart_gateways=yes ;;
			--help | -h) echo "$usage" && exit ;;
			*) command=$1 ;;
		esac
		case $limit in '' | 0* | *[!0-9]*) fail "$usage" ;; esac
		is_command "$command" || fail "$usage"
		shift
	done
}

# main is the entry on both sides. With --on, it is the step that the function on has sent.
main() {
	if [ "${1:-}" = --on ]; then
		limit=$2 node=$3
		shift 3
		locate
		"$@" </dev/null
		return
	fi
	read_arguments "$@"
	CDPATH='' cd "$(dirname "$0")"
	script=$PWD/${0##*/} lacking='' leftover='' heirs='' if_refused=:
	work=$(mktemp -d /tmp/deploy.XXXXXX) # the TMPDIR of macOS is too long for a socket
	outcome="deploy stopped before it changed any node."
	trap finish EXIT
	trap 'exit 130' HUP INT TERM
	quietly docker version || fail "Docker does not answer on this computer, which has the image."
	read_layout
	"$command"
}
