package daemon

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// Status and metrics name the clients of a door, with the locks that they hold.
func TestDoorStates(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.NFS.Listen = filepath.Join(t.TempDir(), "data"), "off", "127.0.0.1:0"
	cfg.Exports = []config.Export{{Path: "/", Clients: []string{"127.0.0.1"}, Squash: "root", AnyPort: true}}
	r := serving(t, cfg)
	at, _, _ := strings.Cut(r.said["nfs"], " ")
	call := rpcmsg.Call{Program: nfs3.MountProgram, Version: nfs3.MountVersion, Procedure: nfs3.ProcMnt}
	if _, err := oncrpc.Call(t.Context(), "tcp", at, call, xdr.AppendOpaque(nil, "/")); err != nil {
		t.Fatal(err)
	}
	fs, _, err := r.store.Volumes.Volume("")
	if err != nil {
		t.Fatal(err)
	}
	_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, door := range []string{"nfs:client", "nfs4", "remote:0000000000000001:nfs4"} { // version 3, version 4, and that at another node
		if err := f.SetLock(t.Context(), vfs.Lock{Owner: vfs.LockOwner{Door: door, Owner: 1}, Type: vfs.LockRead, End: 9}, false); err != nil {
			t.Fatal(err)
		}
	}
	text := metricsText(r.store.Metrics)
	for _, want := range []string{`strake_door_mounts{door="nfs"} 1`, `strake_door_locks{door="nfs"} 3`, `strake_door_mounts{door="fuse"} 0`} {
		if !strings.Contains(text, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
	for _, d := range r.doorHealth().States() {
		if d.Name == "nfs" && (d.Listen != at || len(d.Mounts) != 1 || d.Mounts[0].Client != "127.0.0.1" || d.Mounts[0].Path != "/" || d.Locks != 3) {
			t.Errorf("%+v", d)
		}
	}
}

// metricsText is what Prometheus gets.
func metricsText(metrics *telemetry.Registry) string {
	w := httptest.NewRecorder()
	metrics.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return w.Body.String()
}
