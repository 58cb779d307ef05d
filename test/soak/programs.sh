# The programs of the soak: bash -c "$(cat programs.sh)" NAME STEP ROUND. Each has a bounded set of files, and these steps:
#   setup   once
#   verify  before each round: what was acknowledged, and is about to change, must be there
#   work    one round, which notes in $ACKED what has been acknowledged
#   audit   at the end: everything must be there
set -euo pipefail
name=$0 step=$1 round=$2
ACKED=$HOME/acked/$name dir=$MOUNT/$name
mkdir -p "$ACKED"

same() { [ "$2" = "$3" ] || { echo "$1 is '$2', want '$3'" && return 1; }; }
at_least() { [ "$2" -ge "$3" ] || { echo "$1 is $2, but $3 was acknowledged" && return 1; }; }

# Four programs replace the oldest of their $slots items in each round. put SLOT writes one and prints the checksum of its
# source; get SLOT prints the checksum of what is stored.
check_slot() { [ ! -e "$ACKED/$1" ] || same "the checksum of item $1" "$(get "$1")" "$(<"$ACKED/$1")"; }
setup() { mkdir -p "$dir"; }
verify() { check_slot $((round % slots)); }
work() {
	rm -f "$ACKED/$((round % slots))"
	put $((round % slots)) >"$ACKED/next"
	mv "$ACKED/next" "$ACKED/$((round % slots))"
}
audit() { for ((slot = 0; slot < slots; slot++)); do check_slot $slot; done; }
new_file() { head -c "$1" /dev/urandom | tee "$ACKED/source" | cksum; }
tree_sum() { (cd "$1" && find . -type f -print0 | sort -z | xargs -0 cksum | cksum); }

case $name in
photos) # more than the disk holds, so each is read back from the NAS or the bucket
	slots=40
	put() { new_file 8M && cp "$ACKED/source" "$dir/$1"; }
	get() { dd if="$dir/$1" bs=1M iflag=direct status=none | cksum; }
	;;
rsync)
	slots=3
	put() { rm -rf "${dir:?}/$1" && rsync -a "$SOURCES/net/" "$dir/$1" && tree_sum "$SOURCES/net"; }
	get() { tree_sum "$dir/$1"; }
	;;
rclone)
	slots=10
	s3() { rclone --config /dev/null --quiet --low-level-retries 30 "$@"; }
	setup() { s3 mkdir :s3:backups; }
	put() { new_file 6M && s3 copyto --s3-upload-cutoff 5M "$ACKED/source" ":s3:backups/$1"; }
	get() { s3 cat ":s3:backups/$1" | cksum; }
	;;
laptop) # what it has written is read on the server
	slots=20 dir=$LAPTOP/family
	setup() { cp -r --no-preserve=mode "$SOURCES/fmt" "$ACKED/tree"; }
	put() {
		head -c 1M /dev/urandom >"$ACKED/tree/scan"
		rm -rf "${dir:?}/$1"
		cp -r "$ACKED/tree" "$dir/$1"
		sync "$dir/$1"/* "$dir/$1"
		tree_sum "$ACKED/tree"
	}
	get() { tree_sum "$MOUNT/family/$1"; }
	;;
git)
	git() { command git -C "$dir" -c user.name=Test -c user.email=test@example.org -c gc.auto=0 "$@"; }
	commit() { git add -A && git commit -qm "round $round" && git rev-parse HEAD >"$ACKED/next" && mv "$ACKED/next" "$ACKED/head"; }
	setup() { cp -r --no-preserve=mode "$SOURCES/net/http" "$dir" && git init -q && commit; }
	verify() { git cat-file -e "$(<"$ACKED/head")"; }
	work() {
		find "$dir/.git" -name '*.lock' -delete # of a round that failed
		sed -i "1s|.*|// $round $RANDOM|" "$dir"/[c-h]*.go
		commit
		((round % 10 == 0)) || return 0
		git fsck --no-dangling
		git reset -q --soft "$(git commit-tree -m squashed 'HEAD^{tree}')" # the history stays short
		git rev-parse HEAD >"$ACKED/head"
		git reflog expire --expire=now --all
		git gc -q --prune=now
	}
	audit() { git fsck --full --no-dangling && same HEAD "$(git rev-parse HEAD)" "$(<"$ACKED/head")" && same changes "$(git status -s)" ""; }
	;;
sqlite)
	sql() { sqlite3 -bail "$dir.db" "$@"; }
	setup() { sql 'PRAGMA journal_mode=WAL; CREATE TABLE t(id INTEGER PRIMARY KEY, round, v, sum); CREATE INDEX i ON t(sum)' && work; }
	verify() { at_least "the last round" "$(sql 'SELECT max(round) FROM t')" "$(<"$ACKED/round")"; }
	work() {
		for ((i = 0; i < 20; i++)); do
			echo "WITH n AS MATERIALIZED (SELECT randomblob(2000) v FROM generate_series(1, 5))
				REPLACE INTO t SELECT abs(random()) % 1000, $round, v, sha3(v) FROM n;"
		done | sql
		echo "$round" >"$ACKED/round"
	}
	audit() { verify && same "the check" "$(sql 'PRAGMA integrity_check; SELECT id FROM t WHERE sum != sha3(v)')" ok; }
	;;
postgres)
	export PGDATA=$dir PGHOST=127.0.0.1 PGDATABASE=postgres
	pg() { setpriv --reuid=nobody --regid=nogroup --clear-groups env -C / "$POSTGRES/$1" "${@:2}"; }
	# Its log says why it has stopped. It lies outside the mount, which may be that reason.
	log=$ACKED/log
	trap '(($? == 0)) || tail -n 20 "$log" >&2' EXIT
	sql() { pg psql -Atq -v ON_ERROR_STOP=1 -c "$1"; }
	# ask QUERY starts it if need be: after a kill of the server it may stop at any time, and then recovers from its log.
	ask() {
		for ((i = 0; i < 120; i++)); do
			sql "$1" && return
			pg pg_ctl start -s -l "$log" -o '-c unix_socket_directories= -c shared_buffers=8MB -c checkpoint_timeout=30s -c log_checkpoints=off -c min_wal_size=4MB -c max_wal_size=16MB' >&2 || sleep 1
		done
		return 1
	}
	setup() {
		install -d -o nobody -m 700 "$dir"
		install -o nobody /dev/null "$log"
		pg initdb --auth=trust --data-checksums --wal-segsize=1
		ask 'SELECT 1'
		pg pgbench --initialize --quiet
		sql 'CREATE TABLE acked AS SELECT 0 AS round'
		echo 0 >"$ACKED/round"
	}
	verify() { at_least "the last round" "$(ask 'SELECT round FROM acked')" "$(<"$ACKED/round")"; }
	work() {
		pg pgbench --client=2 --rate=15 --time=10 # it empties its history first
		sql "UPDATE acked SET round = $round"
		echo "$round" >"$ACKED/round"
	}
	audit() {
		verify
		same "the accounts' sum" "$(sql 'SELECT sum(abalance) FROM pgbench_accounts')" "$(sql 'SELECT sum(bbalance) FROM pgbench_branches')"
		pg pg_amcheck --install-missing --heapallindexed
		pg pg_ctl stop -s
		pg pg_checksums --check
	}
	;;
esac
"$step"
