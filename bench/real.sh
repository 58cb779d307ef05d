#!/bin/bash
# real.sh [ROUNDS]: data that compresses, a file after random overwrites, and PostgreSQL, beside a FUSE loopback on the
# same disk. See README.md.
. "$(dirname "$0")/lib.sh"

readonly rounds=${1:-3} mib=512
PATH=$PATH:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)

# drop_caches makes the next read come from the disk.
drop_caches() {
	if [ "$subject" = strake ]; then
		stop_server
		start_server
	fi
	sync
	echo 3 >/proc/sys/vm/drop_caches
}

# overwrite FILE prints the rate of random writes, with an fsync after every 64.
overwrite() {
	fio --name=overwrite --filename="$1" --rw=randwrite --bs=8k --number_ios=30000 --fsync=64 --refill_buffers \
		--output-format=json | jq '.jobs[0].write.iops'
}

measure_file() {
	drop_caches
	measure write-programs-MiB/s "$mib" dd if="$programs" of="$dir/big" bs=1M conv=fsync status=none
	drop_caches
	measure read-programs-MiB/s "$mib" dd if="$dir/big" of=/dev/null bs=1M status=none
	record 8K-overwrites/s "$(overwrite "$dir/big")"
	drop_caches
	measure read-overwritten-MiB/s "$mib" dd if="$dir/big" of=/dev/null bs=1M status=none
}

as_postgres() {
	env --chdir=/ runuser -u postgres -- "$@"
}

load_rows() {
	as_postgres pgbench -h 127.0.0.1 --quiet --initialize --scale 10 2>/dev/null
}

stop_postgres() {
	if [ -e "$dir/pg/postmaster.pid" ]; then
		as_postgres pg_ctl --silent --wait -D "$dir/pg" --mode immediate stop
	fi
}

measure_postgres() {
	install -d -o postgres -m 700 "$dir/pg"
	as_postgres initdb --no-sync "$dir/pg" >/dev/null 2>&1 || fail "initdb failed on $subject"
	as_postgres pg_ctl --silent --wait -D "$dir/pg" -l /dev/null -o "-k ''" start || fail "PostgreSQL did not start on $subject"
	measure pgbench-rows-loaded/s 1000000 load_rows
	record pgbench-tps "$(as_postgres pgbench -h 127.0.0.1 --no-vacuum --client 8 --time 10 | awk '/^tps/ { print $3 }')"
	stop_postgres
}

# PostgreSQL is no job of this shell, and the source is not in $work.
clean_up_all() {
	stop_postgres
	rm -f "$programs"
	clean_up
}

need fio jq initdb pg_ctl pgbench
build LOOPBACK ./bench/loopback

dir=$work/mnt
programs=$(mktemp -p /dev/shm) || exit # in memory, so that only the subject uses the disk
trap clean_up_all EXIT
tar -cf - "$(go env GOROOT)" /usr/lib 2>/dev/null | head -c "${mib}M" >"$programs"
[ "$(stat -c %s "$programs")" = $((mib << 20)) ] || fail "needs $mib MiB in GOROOT and /usr/lib, and as much space in /dev/shm"

mkdir "$work/plain" "$work/loop"
"$LOOPBACK" "$work/loop" "$work/plain" >/dev/null 2>&1 &
await mountpoint -q "$work/loop" || fail "cannot mount the loopback"

for _ in $(seq "$rounds"); do
	subject=strake
	dir=$work/mnt
	start_server
	measure_file
	measure_postgres
	stop_server
	rm -rf "$work/data"

	subject=loopback
	dir=$work/loop
	measure_file
	measure_postgres
	rm -rf "$dir/pg" "$dir/big"
done
report
