package clients

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// narrow is a server that does not export /, so that clients of version 4 begin at a pseudo root.
const narrow = `
[rest]
listen = "` + vm.Server + `:7421"
[nfs]
listen = "` + vm.Server + `:2050"
[ninep]
listen = "` + vm.Server + `:565"
[[export]]
path = "/srv/open"
clients = ["` + vm.Server + `/24"]
squash = "none"
manage_gids = true
[[export]]
path = "/srv/open/nested"
clients = ["` + vm.Server + `/24"]
read_only = true
[[export]]
path = "/squashed"
clients = ["` + vm.Server + `/24"]
[[export]]
path = "/refused"
clients = ["10.9.0.200"]
`

// TestNFS4 runs testdata/nfs4.sh: what users of version 4 are promised, with the programs that they use.
func TestNFS4(t *testing.T) {
	r := serve(t)
	harness.Tool(t, "setfattr")
	harness.Tool(t, "nfs4_setfacl")
	second := filepath.Join(t.TempDir(), "data")
	r.start(second, narrow)
	for _, args := range [][]string{
		{"volume", "create", "media", "--data", r.data},
		{"mkdir", "-p", "/srv/open/nested", "/srv/hidden", "/refused", "--data", second},
		{"mkdir", "--mode", "777", "/squashed", "--data", second},
		{"group", "create", "team", "--gid", "5020", "--data", second},
		{"user", "create", "ann", "--uid", "1000", "--gid", "1000", "--group", "team", "--data", second},
	} {
		if out, err := r.Command(r.strake, args...).CombinedOutput(); err != nil {
			t.Fatalf("strake %v: %v\n%s", args, err, out)
		}
	}
	script, err := filepath.Abs("testdata/nfs4.sh")
	if err != nil {
		t.Fatal(err)
	}
	t.Log(r.Run(fmt.Sprintf("bash %q", script)))
}
