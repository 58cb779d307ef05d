#!/bin/bash
# Run by TestNFS4 in a machine. The server at port 2049 exports / and has the volume "media"; for that at 2050, see narrow.
set -uE
failed=0
trap 'echo "line $LINENO failed: $BASH_COMMAND"; failed=1' ERR

# is WANT GOT
is() { [ "$1" = "$2" ] || { echo "line ${BASH_LINENO[0]}: got '$2', want '$1'"; failed=1; }; }

# fails MESSAGE COMMAND...
fails() {
	local out
	if out=$("${@:2}" 2>&1) || [[ $out != *"$1"* ]]; then
		echo "line ${BASH_LINENO[0]}: ${*:2}: said '$out', want a failure with '$1'"
		failed=1
	fi
}

# calls OPERATION is how often the client has sent it for /m.
calls() { awk -v op="$1:" '$1 == "device" { ours = $5 == "/m" } ours && $1 == op { print $2 }' /proc/self/mountstats; }

# forget empties the client's caches, so that the server has to answer.
forget() { echo 3 >/proc/sys/vm/drop_caches; }

modprobe -a nfs nfsv3 nfsv4
mkdir /m /n

echo "Versions. No rpcbind runs here."
fails "Protocol not supported" mount -t nfs -o vers=4.0 server:/ /m
fails "incorrect mount option" mount -t nfs -o vers=4.2,sec=krb5 server:/ /m
mount -t nfs -o vers=4.1,nconnect=4 server:/ /m
grep -q " /m nfs4 .*vers=4.1.*nconnect=4" /proc/mounts
head -c 8M /dev/urandom >/root/data
cp /root/data /m/data
is 4 "$(grep -c 'xprt:' /proc/self/mountstats)"
umount /m
mount -t nfs server:/ /m
grep -q " /m nfs4 .*vers=4.2.*local_lock=none" /proc/mounts
flock /m/data cmp /root/data /m/data

echo "Paths."
# mount.nfs tries version 3 next. Without nolock, it first spends ten seconds on looking for statd.
fails "No such file" mount -t nfs -o nolock server:/nowhere /n
fails "No such file" mount -t nfs -o port=2050,vers=4.2 server:/srv/hidden /n
mkdir -p /m/sub/dir
echo below >/m/sub/dir/f
mount -t nfs server:/sub/dir /n
is below "$(cat /n/f)"
umount /n
mount -t nfs server:/media /n
echo film >/n/f
umount /n
is film "$(cat /m/media/f)"
is "/m/media -> .strake/volumes/media" "$(find /m -maxdepth 1 -type l -printf '%p -> %l')"
mkdir /root/media
echo other >/root/media/f
fails "cannot overwrite" cp -r /root/media /m/
fails "not permitted" rm -rf /m/med*
is film "$(cat /m/media/f)"
mount -t nfs -o port=2050 server:/ /n
is "squashed srv" "$(cd /n && echo *)"
is open "$(ls /n/srv)"
fails "Read-only" touch /n/f
touch /n/srv/open/f
fails "Read-only" touch /n/srv/open/nested/f
umount -R /n

for version in 3,nolock,proto=tcp,mountport=2050,mountproto=tcp 4.2; do
	echo "Exports, by version $version."
	mounts=(mount -t nfs -o "port=2050,vers=$version")
	fails "access denied" "${mounts[@]}" server:/refused /n
	"${mounts[@]}" server:/squashed /n
	touch /n/f
	is 65534:65534 "$(stat -c %u:%g /n/f)"
	fails "not permitted" chown 0 /n/f
	rm /n/f
	umount /n
	"${mounts[@]}" server:/srv/open /n
	touch /n/g
	is 0:0 "$(stat -c %u:%g /n/g)"
	chmod 6644 /n/g
	chown 1:1 /n/g
	is 2644 "$(stat -c %a /n/g)"
	rm /n/g
	umount /n
	"${mounts[@]}" server:/srv/open/nested /n
	fails "Read-only" touch /n/f
	umount /n
done

echo "Directories above a mount. Root is squashed, and mounts for the users."
as1000=(setpriv --reuid 1000 --regid 1000 --clear-groups)
as1001=(setpriv --reuid 1001 --regid 1001 --clear-groups)
v3=(mount -t nfs -o port=2050,vers=3,nolock,proto=tcp,mountport=2050,mountproto=tcp)
v9=(mount -t 9p -o trans=tcp,port=565,privport,version=9p2000.L)
modprobe -a 9p 9pnet_fd
"${v3[@]}" server:/squashed /n
"${as1001[@]}" sh -c 'mkdir -m 700 /n/private && mkdir /n/private/in && echo secret >/n/private/in/f'
umount /n
for via in nfs 9p; do
	case $via in
	nfs) "${v3[@]}" server:/squashed/private/in /n ;;
	9p) "${v9[@]}" -o aname=/squashed/private/in "$(getent hosts server | cut -d' ' -f1)" /n ;;
	esac
	is secret "$("${as1001[@]}" cat /n/f)"
	fails "Permission denied" "${as1000[@]}" cat /n/f
	fails "Permission denied" "${as1000[@]}" ls /n
	umount /n
done

echo "Groups. The server knows that uid 1000 is in the group 5020; the client sends only the first 16."
mount -t nfs -o port=2050 server:/srv/open /n
install -m 640 -g 5020 /root/media/f /n/team
is other "$(setpriv --reuid 1000 --regid 1000 --groups "$(seq -s, 5001 5020)" cat /n/team)"
fails "Permission denied" "${as1001[@]}" cat /n/team
umount /n
cd /m || exit

echo "Extended attributes."
echo text >f
setfattr -n user.colour -v blue f
cp -a f g
setfattr -x user.colour f
forget
is blue "$(getfattr --only-values -n user.colour g)"
fails "No such attribute" getfattr -n user.colour f

echo "ACLs."
chmod 600 f
fails "Permission denied" "${as1000[@]}" cat f
nfs4_setfacl -a A::1000:RW f
is text "$("${as1000[@]}" cat f)"
cp -p f plain
# Older versions of cp take an ACL of version 4 along only if they are told that it is a plain attribute.
sed -i /nfs4/d /etc/xattr.conf
cp -a f copy
forget
is "$(nfs4_getfacl -c f)" "$(nfs4_getfacl -c copy)"
is "$(stat -c %a f)" "$(stat -c %a copy)"
is text "$("${as1000[@]}" cat copy)"

echo "Holes."
# seek FILE OFFSET WHENCE; 3 is SEEK_DATA, 4 SEEK_HOLE.
seek() { perl -e 'open F, $ARGV[0]; print sysseek(F, $ARGV[1], $ARGV[2]) + 0' "$@"; }
fallocate -l 4M allocated
is "$((4 << 20)) $((4 << 11))" "$(stat -c '%s %b' allocated)"
cp data punched
cp /root/data /root/punched
fallocate -p -o 1M -l 2M punched
fallocate -p -o 1M -l 2M /root/punched
forget
cmp punched /root/punched
is $((1 << 20)) "$(seek punched 0 4)"
is $((3 << 20)) "$(seek punched $((1 << 20)) 3)"

echo "Copies in the server."
forget
before="$(calls READ) $(calls READ_PLUS) $(calls WRITE)"
cp --reflink=always data cloned
# 326 is copy_file_range(2). Linux tries CLONE for it only where the ranges suit that.
is 5000001 "$(perl -e 'open F, "data"; open T, ">copied"; sysseek(F, 7, 0); print syscall(326, fileno F, 0, fileno T, 0, 5000001, 0)')"
is "$before" "$(calls READ) $(calls READ_PLUS) $(calls WRITE)"
[ "$(calls COPY)" -gt 0 ]
cmp cloned /root/data
cmp -n 5000001 copied /root/data 0 7

echo "Delegations."
cat f >/dev/null
before="$(calls OPEN) $(calls OPEN_NOATTR) $(calls LOCK)"
for _ in 1 2 3; do flock -s 3 3<f; done
is "$before" "$(calls OPEN) $(calls OPEN_NOATTR) $(calls LOCK)"

cd /
umount -R /m
exit $failed
