#!/bin/bash
# laptop.sh [ROUNDS]: everyday work through a remote mount, beside sshfs, with the round trip of a Wi-Fi. It prints files
# a second. See README.md.
. "$(dirname "$0")/lib.sh"

readonly rounds=${1:-3} round_trip=${RTT:-4ms} flat_files=200
readonly far_strake_port=7500 far_sftp_port=7501 sftp_port=7502
readonly sftp_server=/usr/lib/openssh/sftp-server
readonly far=$work/far

# attach mounts $subject at $far, with empty caches.
attach() {
	rm -rf "$work/laptop"
	if [ "$subject" = strake ]; then
		XDG_CACHE_HOME=$work/laptop "$STRAKE" mount "$far" --foreground --data "$work/laptop" \
			--server "http://127.0.0.1:$far_strake_port" --token-file "$work/data/token" >/dev/null 2>&1 &
	else
		sshfs -f -o "directport=$far_sftp_port" "127.0.0.1:$work/plain" "$far" &
	fi
	client=$!
	await mountpoint -q "$far" || fail "cannot mount $subject"
}

# run_and_detach includes the unmount, so that writes count only once the server has them.
run_and_detach() {
	"$@" || return
	umount "$far" || return
	wait "$client"
}

# step ROW FILES COMMAND... measures a command on a fresh mount.
step() {
	attach
	measure "$1" "$2" run_and_detach "${@:3}"
}

listens() {
	[ -n "$(ss -Hltn "sport = $1")" ]
}

need sshfs socat rsync "$sftp_server"
build DELAY ./bench/delay

mkdir "$work/plain" "$work/flat" "$far"
cp -r "$(go env GOROOT)/src/net" "$work/tree"
tree_files=$(find "$work/tree" -type f | wc -l)
all_files=$((tree_files + flat_files))
for name in $(seq "$flat_files"); do
	head -c 20000 /dev/urandom >"$work/flat/$name"
done

start_server
if [ -n "${QUOTA:-}" ]; then
	"$STRAKE" quota set / --bytes 50GiB >/dev/null || fail "cannot set a quota"
fi
socat "TCP-LISTEN:$sftp_port,bind=127.0.0.1,fork,reuseaddr,nodelay" "EXEC:$sftp_server,nofork" &
"$DELAY" "$round_trip" "127.0.0.1:$far_strake_port" "127.0.0.1:$port" &
"$DELAY" "$round_trip" "127.0.0.1:$far_sftp_port" "127.0.0.1:$sftp_port" &
for listener in "$sftp_port" "$far_strake_port" "$far_sftp_port"; do
	await listens "$listener" || fail "nothing listens on port $listener"
done

for _ in $(seq "$rounds"); do
	for subject in strake sshfs; do
		step copy-new-tree "$tree_files" cp -r "$work/tree" "$far/t"
		step copy-into-old-folder "$flat_files" cp -p "$work"/flat/* "$far/t"
		step list-cold "$all_files" ls -lR "$far/t"
		step read-cold "$all_files" grep -rc package "$far/t"
		step rsync-over-old "$tree_files" rsync -rtI "$work/tree/" "$far/t"
		step remove-old-tree "$all_files" rm -r "$far/t"
	done
done
report
