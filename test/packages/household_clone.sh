# A newcomer clones $url and starts the server as the README says. It follows household.sh.
files=$HOME/strake
inside() { "$@"; }
fail() { echo "$*" && cat log && exit 1; }
start() {
	make -C source run >log 2>&1 &
	until grep -q ^ready log; do
		kill -0 $! || fail "make run has ended"
		sleep 1
	done
}
stop() { # and wait for make
	laptop umount "$HOME/laptop/Strake"
	kill -TERM "$(sed -n 's/^stop .*kill -TERM //p' log)"
	wait $! || fail "the server does not stop cleanly"
	rm log
}

plug_in
git clone --quiet "$url" source
PATH=$HOME/source/bin:$PATH
start
set_up
fill first
check
await is_well
stop
start
laptop connect
check
await is_well
stop
