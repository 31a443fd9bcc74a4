# ---- The same layout: the files on a machine.
#
# The compose files and .env have the application's release too, which each machine has for itself. So a machine gets such a shared
# file whole only if it lacks it. Otherwise `pgquorum carry` changes the database's lines in it, and no others. A foreign file, such
# as the application's env file, has none of those.
#
# The manifest's lines "file-role ROLE FILE" name these files from root. During a trial, $state/undo has:
#   found   the files that the trial has touched, as they were before it
#   added   the names of those that did not exist
#   merged  the shared files, as the trial has written them

# carry FROM ONTO OUT [KNOWN...] writes the shared files of ONTO to OUT, with the database's lines of FROM.
carry() {
	{ entry uses | sed 's/^/uses /'; entry file-role | grep -v '^foreign '; } | "$state/new/$place/$(entry program)" carry "$@"
}

# carry_new OUT refuses to lose a change of the database's lines that was made on the machine.
carry_new() {
	rm -rf "$1"
	[ "$node" = "$here" ] || carry "$state/new" "$dir" "$1" "$state/good" "$state/trial"
}

check_shared_files() {
	carry_new "$state/checked" >"$state/said" 2>&1 || fail "$node: $(cat "$state/said")"
	sed "s/^/$node: /" "$state/said" >&2
	rm -rf "$state/checked"
}

# whole_files names the new files that the machine gets as they are. The override is last, because it refers to all others. Where
# deploy runs, the others are the originals.
whole_files() {
	if [ "$node" = "$here" ]; then
		printf '%s\n' "$machine_file"
	else
		files "$state/new" | grep -vxF -e "$override" | without_kept_files
	fi
	printf '%s\n' "$override"
}

# kept_files names the files and directories of which the machine has its own version.
kept_files() {
	entry file-role | while read -r role name; do
		if [ "$role" != own ] && [ -e "$dir/$name" ]; then printf '%s\n' "$name"; fi
	done
}

without_kept_files() {
	kept=$(kept_files) awk '
		BEGIN { count = split(ENVIRON["kept"], names, "\n") }
		{ for (i = 1; i <= count; i++) if (index($0 "/", names[i] "/") == 1) next; print }'
}

# dropped_files names what earlier runs have brought, and this one removes. The application may still need any other.
dropped_files() {
	[ "$node" != "$here" ] || return 0
	obsolete_files "$state/new" | while IFS= read -r file; do
		case $file in
			"$place/$own"/pgquorum-????????) ;; # see remove_old_programs
			"$place/$own"/*) printf '%s\n' "$file" ;;
		esac
	done
}

# remove_old_programs leaves those that a container mounts: a gateway may keep its own, and needs the file again after a reboot.
# Where deploy runs, init sees to this.
remove_old_programs() {
	[ "$node" != "$here" ] || return 0
	# shellcheck disable=SC2046 # a list
	mounted=$(docker inspect -f '{{range .Mounts}}{{println .Source}}{{end}}' $(containers "$pg" -a; containers "$db" -a))
	for program in "$dir/$place/$own"/pgquorum-????????; do
		case $mounted$(entry program) in *"/${program##*/}"*) ;; *) rm -f "$program" ;; esac
	done
}

replaced_files() { whole_files; dropped_files; }

# rewrite_file SOURCE FILE gives a file another text in one step, since it may have lines that exist nowhere else.
rewrite_file() {
	! cmp -s "$1" "$2" || return 0
	target=$(realpath "$2") || return
	cp -p "$target" "$target.partial" && cat "$1" >"$target.partial" && sync "$target.partial" && mv "$target.partial" "$target"
}

# rewrite FROM FILE does that to a shared file.
rewrite() { rewrite_file "$1/$2" "$dir/$2"; }

keep_present_files() { rm -rf "$state/undo"; }

# keep_found adds the files named on its input to the way back, unless an earlier run of this trial has.
keep_found() {
	while IFS= read -r file; do
		if [ -f "$state/undo/found/$file" ] || grep -qsxF -e "$file" "$state/undo/added"; then continue; fi
		if [ -f "$dir/$file" ]; then printf '%s\n' "$file"; else printf '%s\n' "$file" >>"$state/undo/added"; fi
	done | copy "$dir" "$state/undo/found"
}

# follow_release gives the way back what the application's lines have become since the trial has written the files.
follow_release() {
	edited=$(files "$state/undo/merged" | while IFS= read -r file; do cmp -s "$state/undo/merged/$file" "$dir/$file" || echo yes; done)
	[ -z "$edited" ] || carry "$state/undo/found" "$dir" "$state/undo/found" >/dev/null
}

install_files() {
	mkdir -p "$state/undo"
	follow_release
	carry_new "$state/undo/merged" >/dev/null
	whole=$(whole_files)
	{ replaced_files; files "$state/undo/merged"; } | keep_found
	printf '%s\n' "$whole" | grep -vxF -e "$override" | copy "$state/new" "$dir"
	files "$state/undo/merged" | while IFS= read -r file; do rewrite "$state/undo/merged" "$file"; done
	[ "$node" = "$here" ] || chmod 700 "$dir/$place/$own" # git has no modes
	printf '%s\n' "$override" | copy "$state/new" "$dir"
	dropped_files | while IFS= read -r file; do rm -f "$dir/$file"; done
	if read_config "$dir"; then return; fi
	[ ! -d "$state/good" ] || put_back_files
	fail "Compose rejects the machine's own files with this change, so nothing was restarted. Correct them there, and deploy again."
}

# put_back_files undoes install_files. Of what that has added, it leaves whatever somebody has edited since.
put_back_files() {
	files "$state/undo/found" | while IFS= read -r file; do
		[ -f "$state/undo/merged/$file" ] || printf '%s\n' "$file"
	done | copy "$state/undo/found" "$dir" || return
	follow_release || return
	files "$state/undo/merged" | while IFS= read -r file; do
		[ ! -f "$state/undo/found/$file" ] || rewrite "$state/undo/found" "$file" || exit
	done || return
	[ ! -f "$state/undo/added" ] || while IFS= read -r file; do
		if cmp -s "$state/new/$file" "$dir/$file" || cmp -s "$state/trial/$file" "$dir/$file"; then rm "$dir/$file"; fi
	done <"$state/undo/added"
}

# keep_present_config is the way back that needs none of the user's files, nor the image's name.
keep_present_config() {
	compose config "$db" "$pg" | sed "s|^    image: .*|    image: $images:good|" >"$state/good.yml"
	rm -rf "$state/undo"
	remove_old_programs
}

# go_back SERVICE starts it from the files that deploy has found. But those have the change already where deploy runs, and wherever
# git has brought it. There it goes back to what the last deploy has started.
go_back() {
	if ! put_back_files; then
		start_last_deployed "$1"
		return 1
	fi
	rm -r "$state/trial" "$state/undo"
	if [ "$node" != "$here" ] && name_image "$images:good" && bring_up "$pg" "$1" && await_service "$1"; then return; fi
	start_last_deployed "$1"
}

start_last_deployed() {
	docker compose -p "$project" --project-directory "$dir/$place" --env-file /dev/null -f "$state/good.yml" up -d --no-deps --no-build --pull never "$pg" "$1"
}
