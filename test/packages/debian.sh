# What happens to a server that was installed from FIRST. systemd is not the first process of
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
# job NAME stores files through the mount and checks the stopped store. After a restart all files stored so far must be intact.
job() {
	mkdir -p "/root/want/$1/dir"
	head -c 6M /dev/urandom >"/root/want/$1/dir/large"
	cp /usr/share/common-licenses/* "/root/want/$1/"
	ln -s dir/large "/root/want/$1/link"
	mkdir -p /srv/strake/job
	cp -a "/root/want/$1" /srv/strake/job/
	inside systemctl stop strake
	inside strake fsck || fail "fsck fails"
	inside systemctl start strake || fail "it does not restart"
	diff -r --no-dereference /root/want /srv/strake/job || fail "the files differ"
	inside strake status || fail "status fails"
}
# state prints what an upgrade must leave as it is.
state() {
	getent passwd strake
	stat -c '%n %U %a' /var/lib/strake /var/lib/strake/{password,token}
	sha256sum /etc/strake/strake.toml /var/lib/strake/{password,token,credentials}
	inside systemctl is-enabled strake
}
until inside systemctl is-system-running 2>&1 | grep -qE 'running|degraded'; do sleep 1; done

say install
inside dpkg --no-triggers --force-depends -i /root/first.deb
is ActiveState inactive || fail "the installation has started a server"
printf '\n[fuse]\nmount = "/srv/strake"\n' >>/etc/strake/strake.toml
inside systemctl enable --now strake || fail "it does not start"
echo hello >/srv/strake/file || fail "others do not see the mount"

say drive
mkdir /mnt/disk
inside mount -t tmpfs -o mode=700,uid=1234 disk /mnt/disk
inside strake drive add disk /mnt/disk/strake || fail "a disk of another user, mounted later, is no drive"

say fill
job before
state >/root/state

say upgrade
inside dpkg --no-triggers --force-depends -i /root/next.deb # fails if it asks about the edited configuration
is ActiveState active || fail "the upgrade has stopped it"
inside strake version | grep -F 'strake vNUMBER' || fail "the program is not the new one"
cmp "/proc/$(inside systemctl show -P MainPID strake)/exe" /usr/bin/strake || fail "the old server still runs"
state | diff /root/state - || fail "the configuration, the user or the secrets have changed"
inside strake drive list | grep /mnt/disk/strake || fail "the drive is gone"
job after

say hang
mkdir -p /run/systemd/system/strake.service.d
printf '[Service]\nWatchdogSec=6s\nTimeoutAbortSec=2s\n' >/run/systemd/system/strake.service.d/soon.conf
inside systemctl daemon-reload
inside systemctl restart strake
pid=$(inside systemctl show -P MainPID strake)
sleep 15
is MainPID "$pid" || fail "the watchdog ends a server that lives"
inside kill -STOP "$pid"
until is ActiveState active && ! is MainPID "$pid"; do sleep 1; done
[ "$(cat /srv/strake/file)" = hello ] || fail "the file is gone"

say remove
inside dpkg --no-triggers -r strake
is ActiveState inactive || fail "it still runs"
inside dpkg --no-triggers -P strake | grep 'your data stays in /var/lib/strake' || fail "nobody hears where the data is"
[ -e /var/lib/strake/password ] && [ -e /mnt/disk/strake ] || fail "the data is gone"
[ ! -e /etc/strake ] || fail "the configuration is still there"
