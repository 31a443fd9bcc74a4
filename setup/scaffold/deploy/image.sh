# ---- The image.
#
# All machines get the very image that your computer has, because a name may be reused for a new build. It waits there under a tag
# of $images, and takes its own name only when the machine's turn has come.

is_digest() { case $1 in *@*) true ;; *) false ;; esac; }

# find_as TAG SOURCE... runs on a machine. It gives the tag to the first source that is there.
find_as() {
	tag=$1
	shift
	for source; do
		if docker tag "$source" "$tag" 2>/dev/null; then return; fi
	done
	return 1
}

# pull_as TAG SOURCE... runs on a machine too.
pull_as() {
	tag=$1
	shift
	for source; do
		if docker pull -q "$source" >/dev/null && docker tag "$source" "$tag"; then return; fi
	done
	return 1
}

# choose_image sets image, and the option platform. Docker may keep several platforms under one name, and then prefers that of your
# computer. Before version 28.1 it has no such option.
choose_image() {
	image=$(fact "$node" image)
	platform=--platform=linux/$(fact "$node" architecture)
	docker image inspect "$platform" "$image" >/dev/null 2>&1 || platform=''
}

describe_image() { docker image inspect ${platform:+"$platform"} -f "$1" "$image"; }
checksum() { cksum | tr ' ' -; }

# check_image adds the node to $lacking, unless its machine has the image.
check_image() {
	if is_digest "$(fact "$node" image)"; then
		echo "tag $images:$(fact "$node" image | checksum)" >>"$work/$node.facts"
		on "$node" find_as "$(fact "$node" tag)" "$(fact "$node" image)" || lacking="$lacking $node"
		return
	fi
	check_platform
	tag=$images:$(describe_image '{{.RootFS.Layers}} {{json .Config}}' | checksum) # an ID depends on Docker's image store
	echo "tag $tag" >>"$work/$node.facts"
	if on "$node" find_as "$tag" "$tag" "$(describe_image '{{.Id}}')"; then return; fi
	needed=$(($(describe_image '{{.Size}}') * 2 / 1048576 + 1024)) # archive, layers, and room for the node
	[ "$(fact "$node" free)" -ge $needed ] || fail "$node: Docker has $(fact "$node" free) MB of disk space, and needs $needed MB. Free some."
	lacking="$lacking $node"
}

check_platform() {
	image=$(fact "$node" image) wanted=$(fact "$node" architecture)
	if ! docker image inspect "$image" >/dev/null 2>&1; then
		quietly docker pull -q --platform "linux/$wanted" "$image" || fail "$node: build or pull the image $image on this computer."
	fi
	choose_image
	built=$(describe_image '{{.Architecture}}')
	[ "$built" = "$wanted" ] || fail "$node: the machine is $wanted, but $image is $built. Build or pull it with --platform linux/$wanted." \
		"If that changes nothing, Docker keeps both platforms: run 'docker rmi $image' first, or update Docker to 28.1 or later."
}

# deliver_images lets each machine pull what came from a registry. It sends the image if that fails, as it does without a login there.
deliver_images() {
	for node in $lacking; do
		choose_image
		tag=$(fact "$node" tag)
		if is_digest "$image"; then
			echo "$node: pulling $image"
			on "$node" pull_as "$tag" "$image" || fail "$node: the machine cannot pull the image, and a digest does not survive 'docker save'." \
				"Run 'docker login' there, or name the image by a tag."
			continue
		fi
		digests=$(docker image inspect -f '{{range .RepoDigests}}{{.}} {{end}}' "$image")
		# shellcheck disable=SC2086 # a list
		if [ -n "$digests" ] && on "$node" pull_as "$tag" $digests 2>/dev/null; then
			echo "$node: pulled $image"
		else
			send_image
		fi
	done
}

send_image() {
	echo "$node: sending $image"
	archive=$work/${tag#*:}.tar.gz
	if [ ! -f "$archive" ]; then
		# The archive must not have the image's own name, which docker load would move at once.
		passing=pgquorum-deploy-sent:${tag#*:}
		docker tag "$image" "$passing"
		docker save ${platform:+"$platform"} "$passing" | gzip -1 >"$archive"
		quietly docker rmi "$passing"
	fi
	quietly remote "$node" "docker load && docker tag pgquorum-deploy-sent:${tag#*:} $tag && docker rmi pgquorum-deploy-sent:${tag#*:}" <"$archive"
}
