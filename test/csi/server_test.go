package csi

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

func TestMain(m *testing.M) {
	if script := os.Getenv("STRAKE_CSI_SCRIPT"); script != "" { // in a virtual machine, or in namespaces
		os.Exit(play(script))
	}
	os.Exit(m.Run())
}

// configuration is that of the documentation, for the network of the test.
const configuration = `
[rest]
listen = "` + vm.Server + `:7420"
[nfs]
listen = "` + vm.Server + `:2049"
[ninep]
listen = "` + vm.Server + `:564"
[nbd]
listen = "` + vm.Server + `:10809"
[[export]]
path = "/kubernetes"
clients = ["` + vm.Server + `/24"]
squash = "none"
`

// rig is a server, and the network in which nodes reach it.
type rig struct {
	*vm.Net
	t      *testing.T
	strake string // path of the program, in machines, too
	dir    string // with the configuration, and the data of the server
	server *harness.Process
}

// newRig starts a server, until the test ends. It must end well.
func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{Net: vm.New(t), t: t, strake: harness.Program(t), dir: t.TempDir()}
	r.configure(configuration)
	r.server = harness.ServeUntilEnd(t, r.serve())
	return r
}

// configure is for the next start of the server.
func (r *rig) configure(text string) {
	r.t.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, "strake.toml"), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// serve is the command of the server.
func (r *rig) serve() *exec.Cmd {
	return r.Command(r.strake, "serve", "--data", filepath.Join(r.dir, "data"), "--config", filepath.Join(r.dir, "strake.toml"))
}

// start starts a server that was killed.
func (r *rig) start() {
	r.t.Helper()
	if err := r.server.Restart(r.serve()); err != nil {
		r.t.Fatal(err)
	}
}
