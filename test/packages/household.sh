# The job of the README: a small disk, a NAS, a bucket, people and a laptop. The script that follows sets $files to the
# server's mount, and defines fail, and inside, which runs a command beside the server.
set -eo pipefail
cd
export AWS_EC2_METADATA_DISABLED=true
bucket_host=198.51.100.1 # it counts as outside the house, and exists only on this machine
strake() { inside env -C "$HOME" strake "$@"; }
laptop() { inside env -i PATH="$PATH" HOME="$HOME/laptop" XDG_RUNTIME_DIR="$HOME/laptop/run" STRAKE_DATA="$HOME/laptop/none" strake "$@"; }
await() {
	for _ in {1..60}; do "$@" && return || sleep 1; done
	cat status || true
	fail "this never succeeds: $*"
}

plug_in() {
	mkdir -p disk export nas s3/family attributes laptop want
	mount -t tmpfs -o size=2G disk disk
	mount -t tmpfs -o size=8G export export
	printf '#!/bin/sh\nexec /usr/lib/openssh/sftp-server\n' >ssh
	chmod +x ssh
	sshfs -o "ssh_command=$HOME/ssh" "nas:$HOME/export" nas
	ip addr add $bucket_host/32 dev lo
	"$versitygw" --access key --secret a-long-secret --port $bucket_host:9000 --quiet posix --sidecar "$HOME/attributes" "$HOME/s3" &
	await bash -c ": </dev/tcp/$bucket_host/9000" 2>/dev/null
}

set_up() {
	echo a-long-secret >secret
	strake setup --disk "$HOME/disk" --nas "$HOME/nas"
	strake setup --provider s3 --endpoint http://$bucket_host:9000 --bucket family --access-key key --secret-key-file secret
	strake setup --copies recommended
	strake policy show / | grep hot:1:evictable,warm:1:evictable,cold:1 || fail "the set-up recommends another layout"
	strake setup --network
	strake setup --person anna --password-file secret
	strake setup --person ben --password-file secret --decline alerts
	strake setup --kit kit.txt
	strake kit saved "$(awk 'NR == 1 { print $4 }' kit.txt)"
	laptop connect "$(strake pair anna --json | sed -n 's/.*"code": "\(.*\)".*/\1/p')" $bucket_host --no-login
}

# fill NAME writes a folder on the server and one on the laptop, and leaves a file only in a snapshot and one in the trash.
fill() {
	mkdir "want/$1"
	head -c 6M /dev/urandom >"want/$1/film"
	cp /usr/share/common-licenses/* "want/$1"
	cp -r "want/$1" "$files/family/$1"
	cp -r "want/$1" "laptop/Strake/home/anna/$1"
	sync "laptop/Strake/home/anna/$1"/*
	echo "first $1" >"$files/$1.txt"
	strake snapshot create "$1"
	echo "second $1" | dd of="$files/$1.txt" conv=notrunc status=none
	rm "$files/$1.txt"
	strake flush --copies
}

# check requires all that fill has left, through the server's mount and the laptop's.
check() {
	local name
	for name in $(ls want); do
		diff -r "want/$name" "$files/home/anna/$name" || fail "the laptop's files differ"
		diff -r "want/$name" "laptop/Strake/family/$name" || fail "the server's files differ"
		[ "$(cat "$files/.strake/snapshots/$name/$name.txt")" = "first $name" ] || fail "the snapshot differs"
		strake trash restore "/$name.txt"
		[ "$(strake cat "/$name.txt")" = "second $name" ] || fail "the file from the trash differs"
		strake rm "/$name.txt"
	done
	strake user list | grep ben || fail "a person is gone"
	strake fsck --online
}

is_well() { strake status >status && head -n 1 status | grep '^all is well'; }
