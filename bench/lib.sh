# The frame of laptop.sh. Sourcing it restarts the script in a network namespace of its own, and makes $work,
# a directory that is removed at the end.
set -u
export LC_ALL=C # for the decimal point of EPOCHREALTIME
bench=$(dirname "$(realpath "$0")")

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

if [ -z "${BENCH_ISOLATED:-}" ]; then
	[ "$EUID" = 0 ] || fail "needs root"
	# The namespace has no network, so modules must be downloaded before.
	if [ -z "${STRAKE:-}" ]; then
		go -C "$bench" list -deps ../cmd/strake >/dev/null || fail "cannot download the modules"
	fi
	BENCH_ISOLATED=1 exec unshare --net bash "$0" "$@"
fi
ip link set lo up || fail "cannot set up the network namespace"

work=$(mktemp -d "${TMPDIR:-/tmp}/strake-bench.XXXXXX") || exit
work=$(realpath "$work")
chmod 755 "$work"
mkdir "$work/mnt"
export STRAKE_DATA=$work/data
readonly port=7480

# clean_up ends the script's background jobs, and removes $work.
clean_up() {
	local job
	for job in $(jobs -p); do
		kill -KILL "$job"
		wait "$job"
	done 2>/dev/null
	awk -v work="$work/" 'index($2, work) == 1 { print $2 }' /proc/mounts | xargs -r umount --lazy
	rm -rf --one-file-system "$work"
}
trap clean_up EXIT

# need PROGRAM... fails unless all are installed.
need() {
	local program
	for program; do
		command -v "$program" >/dev/null || fail "needs $program"
	done
}

# build VARIABLE PACKAGE builds a package and sets the variable to the binary, unless it names one already.
build() {
	local -n binary=$1
	if [ -z "${binary:-}" ]; then
		binary=$work/bin/${2##*/}
		go -C "$bench/.." build -o "$binary" "$2" || fail "cannot build $2"
	fi
}

# await COMMAND... repeats a command until it succeeds, for at most 30 seconds.
await() {
	for _ in {1..300}; do
		"$@" && return
		sleep 0.1
	done
	return 1
}

# start_server starts Strake with its defaults, mounted at $work/mnt.
start_server() {
	: >"$work/config"
	: >"$work/out"
	"$STRAKE" serve --config "$work/config" --listen "127.0.0.1:$port" --mount "$work/mnt" >"$work/out" 2>>"$work/log" &
	server=$!
	await grep -q ^ready "$work/out" || fail "the server did not start: $(tail -n 1 "$work/log")"
}

stop_server() {
	kill "$server"
	wait "$server"
}

# record ROW RATE notes a figure of the file system that $subject names.
record() {
	[ -n "$2" ] || fail "$1 has no figure on $subject"
	echo "$1 $subject $2" >>"$work/figures"
}

# measure ROW AMOUNT COMMAND... runs a command, and records the amount per second.
measure() {
	local row=$1 amount=$2 began=$EPOCHREALTIME
	shift 2
	"$@" >/dev/null || fail "$row failed on $subject"
	record "$row" "$(awk "BEGIN { print $amount / ($EPOCHREALTIME - $began) }")"
}

report() {
	python3 "$bench/table.py" <"$work/figures"
}

need go python3
build STRAKE ./cmd/strake
