package clients

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestMove: a kernel's NFS client writes to an open file and makes names while its volume moves through all groups.
func TestMove(t *testing.T) {
	r := serve(t)
	if err := os.Mkdir(filepath.Join(r.data, "groups"), 0o700); err != nil {
		t.Fatal(err)
	}
	var closed strings.Builder
	for _, door := range []string{"rest", "s3", "webdav", "nfs", "ninep"} {
		closed.WriteString("[" + door + "]\nlisten = \"off\"\n")
	}
	for _, group := range []string{"1", "2"} {
		r.start(filepath.Join(r.data, "groups", group), closed.String())
	}
	token, err := os.ReadFile(filepath.Join(r.data, "token"))
	if err != nil {
		t.Fatal(err)
	}
	r.Run(`set -e
strake() { ` + r.strake + ` --server http://server:7420 --token ` + strings.TrimSpace(string(token)) + ` "$@"; }
strake volume create v --group 0
mount -t nfs -o vers=3,proto=tcp,port=2049,mountport=2049,mountproto=tcp,nolock,hard server:/v /mnt
exec 3>/mnt/log
line=0
step() { line=$((line+1)); echo $line >&3; sync /mnt/log; mkdir /mnt/$line; }
for group in 1 2 0 1; do
	step
	strake volume move v --group $group --without-history --wait &
	while kill -0 $! 2>/dev/null; do step; done
	wait $!
done
step
test "$(strake cat /log --volume v)" = "$(seq $line)"
test "$(ls /mnt | wc -l)" = $((line+1))
`)
}
