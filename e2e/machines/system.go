// SPDX-License-Identifier: Apache-2.0

package machines

// systemScript is the part of a boot that replaces this box's programs by those of Options.System, which is $4. All
// other paths stay, so a test's files are visible on every machine. The host key, which all machines share, is also the
// key with which root and admin log in to the others, as admin.
const systemScript = `
[ -d "$2/system" ] || cp -a "$4/etc" "$2/system"
mkdir -p "$2/system/docker" "$2/home" /run/sshd
mount --bind -o ro "$4/usr" /usr
mount --bind "$2/system" /etc
export PATH=/usr/sbin:/usr/bin
key=/etc/ssh/ssh_host_ed25519_key
if ! id admin >/dev/null 2>&1; then
	sed -i "/^root:/s,:/root:,:$2:," /etc/passwd
	useradd --no-log-init --home-dir "$2/home" --groups docker --password '*' admin
	echo "* $(cat $key.pub)" >/etc/ssh/ssh_known_hosts
	printf '%s\n' "User admin" "IdentityFile ~/.lab-key" "IdentityAgent none" "BatchMode yes" >/etc/ssh/ssh_config
	printf '%s\n' "AuthorizedKeysFile $key.pub" "UsePAM no" >/etc/ssh/sshd_config.d/lab.conf
	echo "127.0.0.1 localhost" >/etc/hosts
fi
chown admin "$2/home"
install -m 600 $key "$2/.lab-key"
install -m 600 -o admin $key "$2/home/.lab-key"
ln -s "$2/docker.sock" /run/docker.sock
/usr/sbin/sshd -E "$2/log"
`
