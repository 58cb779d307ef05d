# Boots systemd, and fetches the packages FIRST and NEXT. systemd is not the first process of
# this machine, but that of a container, whose files are those of the machine.
set -e
cp FIRST /root/first.deb
cp NEXT /root/next.deb
mount -t tmpfs tmp /tmp # systemd empties it, which takes minutes if the host has many files there
mount -t cgroup2 cgroup /sys/fs/cgroup
mount --make-rshared /
unshare --pid --fork sh -c 'mount -t proc proc /proc; exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin \
	/lib/systemd/systemd --unit=basic.target --log-target=null' &
until [ "$(cat /proc/1/comm)" = systemd ]; do sleep 1; done
inside() { nsenter --pid=/proc/1/ns/pid "$@"; } # /proc is that of the container now
say() { echo "$SECONDS s: $*"; }
fail() {
	say "$*"
	inside journalctl -u strake --no-pager -o cat -n 30
	exit 1
}
is() { [ "$(inside systemctl show -P "$1" strake)" = "$2" ]; }
until inside systemctl is-system-running 2>&1 | grep -qE 'running|degraded'; do sleep 1; done
