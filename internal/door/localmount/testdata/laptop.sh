# The user's part of TestLaptopThroughKernel. The mount is /mnt. $control is the port at which the test takes orders.
set -eux
order() { (exec 3<>"/dev/tcp/server/$control" && echo "$1" >&3 && read -r <&3); }
fails() { [[ $(timeout -s KILL 60 "${@:2}" 2>&1) == *"$1"* ]]; }
writes() { awk '$1 == "WRITE:" { n += $2 } END { print n }' /proc/self/mountstats; }
nfc=$'B\xc3\xa4r' nfd=$'Ba\xcc\x88r'

cd /mnt/home/anna
mkdir papers papers/folder other
echo bear >"papers/$nfd"
test "$(echo papers/B*)" = "papers/$nfc"
ln -s "$nfc" papers/link
echo film >film
echo ticket >papers/ticket
listing=$(ls -nR --full-time papers)
echo old >closed
# edit FILE DESCRIPTOR starts a program that copies the descriptor to the file. The shell would flush it at each close.
editors=
edit() {
	mkfifo "/tmp/$1"
	cat "/tmp/$1" >"$1" 4>&- 5>&- 6>&- 7>&- &
	editors+=" $!"
	eval "exec $2>/tmp/$1"
}
edit draft 4
edit waiting 5
edit deleted 6
edit cached 7

order leave
# This kernel has cached nothing of the second mount, which starts without the server.
echo >/tmp/mount && read -r </tmp/mounted
cd /media/home/anna
df .
test "$(ls -nR --full-time papers)" = "$listing"
for name in "$nfc" "$nfd" link; do test "$(cat "papers/$name")" = bear; done
fails 'No such file' cat "papers/$nfd.none"
fails 'Input/output error' cat film
fails 'Input/output error' ls other
for change in 'touch new' 'mkdir new' 'rm -f ticket' 'mv ticket new' 'chmod 600 ticket'; do
	fails 'Input/output error' env -C papers $change
done
fails 'Permission denied' tee -a papers/ticket

# The kernel keeps what a program writes to a file that was open already.
before=$(writes)
echo late >&4
echo mine >&5
echo mine >&6
exec 4>&- 5>&- 6>&-
until (($(writes) >= before + 3)); do sleep 0.1; done
# This page stays in the kernel until the server is back.
echo mine >&7
until grep -q '^pos:.5$' "/proc/${editors##* }/fdinfo/1"; do sleep 0.1; done

# Another computer has edited waiting, cached and closed meanwhile, and removed deleted.
order return
echo more >&7
exec 7>&-
for editor in $editors; do wait "$editor"; done
cd /mnt/home/anna
theirs="the desktop's version"
test "$(cat waiting)" = "$theirs"
test "$(cat cached)" = "$theirs"
test "$(cat 'waiting (conflict mac '*)" = mine
test "$(cat 'deleted (conflict mac '*)" = mine
test "$(cat 'cached (conflict mac '*)" = $'mine\nmore'
# New opens change the files themselves.
for name in closed cached; do
	echo again >>$name
	test "$(cat "/media/home/anna/$name")" = "$theirs"$'\nagain'
done
test "$(ls | grep -c conflict)" = 3
cd /media/home/anna
test "$(cat film)" = film
mkdir other/new
