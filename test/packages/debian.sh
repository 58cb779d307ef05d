# What happens to a server that was installed from FIRST. It follows systemd.sh.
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
server() { inside systemctl show -P MainPID strake; }
replaced() { until ! is MainPID "$1" && is ActiveState active; do sleep 1; done; }
# end SIGNAL sends it to the server, and waits for the next one.
end() {
	pid=$(server)
	inside kill "-$1" "$pid"
	replaced "$pid"
}
# use starts a program that has a working directory, a locked file and a deleted file in a bind mount. run has it run a command.
use() {
	mount --bind /srv/strake/held /mnt/bind
	coproc user { inside bash; }
	run 'cd /mnt/bind && exec 3>open 4>deleted && rm deleted && flock 3' || fail "the bind mount does not work"
	: >/root/written
}
run() {
	echo "{ $1; } >&2; echo \$?" >&"${user[1]}"
	read -r code <&"${user[0]}"
	return "$code"
}
release() {
	pid=$user_PID
	echo 'exit 0' >&"${user[1]}"
	wait "$pid"
	inside umount /mnt/bind
}
# kept EVENT requires that the program has lost nothing.
kept() {
	say "$1" | tee -a /root/written
	run 'tail -n 1 /root/written >&3 && tail -n 1 /root/written >&4' || fail "$1: a write fails"
	run 'cmp open /root/written && cmp /dev/fd/4 /root/written' || fail "$1: the files differ"
	flock -n -E 99 /srv/strake/held/open true && code=0 || code=$?
	[ "$code" = 99 ] || fail "$1: the lock is gone"
	is NFileDescriptorStore 2 || fail "$1: descriptors are missing, or pile up"
	until [ "$(inside pgrep -cx strake-keeper)" = 1 ]; do sleep 1; done # one replaces another
}
gone() {
	! grep /srv/strake /proc/1/mounts || fail "it is still mounted"
	! inside pgrep -a strake || fail "a process is left"
	is NFileDescriptorStore 0 || fail "systemd still has descriptors"
}
# spoil has each start fail, until mend.
spoil() {
	echo nonsense >>/etc/strake/strake.toml
	! inside systemctl restart strake || fail "it starts with a bad configuration"
}
mend() {
	sed -i /^nonsense/d /etc/strake/strake.toml
	until is ActiveState active; do sleep 1; done
}
# waits starts a program that calls the mount, and returns after two more starts have failed.
waits() {
	stat -f /mnt/bind >/dev/null &
	waiter=$!
	starts=$(($(inside systemctl show -P NRestarts strake) + 2))
	until [ "$(inside systemctl show -P NRestarts strake)" -ge "$starts" ]; do sleep 1; done
}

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
cmp "/proc/$(server)/exe" /usr/bin/strake || fail "the old server still runs"
state | diff /root/state - || fail "the configuration, the user or the secrets have changed"
inside strake drive list | grep /mnt/disk/strake || fail "the drive is gone"
job after

say use
mkdir -p /mnt/bind /srv/strake/held /run/systemd/system/strake.service.d
printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestartSec=1s\n' >/run/systemd/system/strake.service.d/soon.conf
echo 'restart_timeout = "1h"' >>/etc/strake/strake.toml
inside systemctl daemon-reload
inside systemctl restart strake
use
inside systemctl restart strake
kept restart
inside dpkg --no-triggers --force-depends -i /root/next.deb
cmp "/proc/$(server)/exe" /usr/bin/strake || fail "the old server still runs"
kept upgrade
end KILL
kept crash
pid=$(server)
inside systemctl kill -s KILL strake # the keeper, too
replaced "$pid"
kept "crash of all"
echo PATH=/nowhere >/etc/default/strake # like a systemd that is too busy to answer
inside systemctl restart strake
rm /etc/default/strake
inside systemctl restart strake
kept "restart without systemctl"

say hang
printf 'WatchdogSec=6s\nTimeoutAbortSec=2s\n' >>/run/systemd/system/strake.service.d/soon.conf
inside systemctl daemon-reload
inside systemctl restart strake
pid=$(server)
sleep 15
is MainPID "$pid" || fail "the watchdog ends a server that lives"
end STOP
kept watchdog
sed -i /Watchdog/d /run/systemd/system/strake.service.d/soon.conf
inside systemctl daemon-reload

say bad configuration
spoil
waits
kill -KILL "$waiter"
wait "$waiter" || true # if it cannot be killed, the test times out
waits
mend
wait "$waiter" || fail "a program that has waited gets an error"
kept "start that failed"

say stop
inside systemctl stop strake
gone
run 'echo lost >&3' && fail "a write succeeds without a server"
inside systemctl start strake
inside strake status | grep '/mnt/bind shows an earlier mount' || fail "status does not name the dead bind mount"
release

say timeout
sed -i 's/^restart_timeout.*/restart_timeout = "10s"/' /etc/strake/strake.toml
inside systemctl restart strake
use
spoil
waits
wait "$waiter" && fail "a program finds a server"
touch /srv/strake/stray && fail "programs write into the bare mount point"
release
mend
[ "$(cat /srv/strake/file)" = hello ] || fail "the file is gone"

say remove
inside dpkg --no-triggers -r strake
is ActiveState inactive || fail "it still runs"
gone
inside dpkg --no-triggers -P strake | grep 'your data stays in /var/lib/strake' || fail "nobody hears where the data is"
[ -e /var/lib/strake/password ] && [ -e /mnt/disk/strake ] || fail "the data is gone"
[ ! -e /etc/strake ] || fail "the configuration is still there"
