# The user's part of TestLaptopThroughKernel. The mount is /mnt. $control is the port at which the test takes orders.
set -eux
order() { (exec 3<>"/dev/tcp/server/$control" && echo "$1" >&3 && read -r <&3); }
fails() { [[ $(timeout -s KILL 60 "${@:2}" 2>&1) == *"$1"* ]]; }
writes() { grep -w WRITE: /proc/self/mountstats; }
nfc=$'B\xc3\xa4r' nfd=$'Ba\xcc\x88r'

cd /mnt/home/anna
mkdir papers papers/folder other
echo bear >"papers/$nfd"
test "$(echo papers/B*)" = "papers/$nfc"
ln -s "$nfc" papers/link
echo film >film
echo ticket >papers/ticket
listing=$(ls -nR --full-time papers)
mkfifo /tmp/typed
cat /tmp/typed >draft &
editor=$!
exec 4>/tmp/typed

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
exec 4>&-
while [ "$(writes)" = "$before" ]; do sleep 0.1; done

order return
wait $editor
test "$(cat film)" = film
mkdir other/new
