package daemon

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// Root of a client is nobody, unless the configuration says that it is to stay root.
func TestRootOfClients(t *testing.T) {
	t.Parallel()
	if os.Getuid() == 65534 {
		t.Skip("the root directory would belong to nobody, whom clients become")
	}
	for squash, want := range map[string]nfs3.Status{"": nfs3.Acces, `squash = "all"`: nfs3.Acces, `squash = "none"`: nfs3.OK} {
		cfg, err := config.Parse([]byte("[rest]\nlisten = \"off\"\n[nfs]\nlisten = \"127.0.0.1:0\"\n[[export]]\npath = \"/\"\nany_port = true\n"+squash), func(string) string { return "" })
		if err != nil {
			t.Fatal(err)
		}
		cfg.Data.Dir = t.TempDir()
		at, _, _ := strings.Cut(serving(t, cfg).said["nfs"], " ")
		call := func(program, version, procedure uint32, args []byte) xdr.Decoder {
			root := rpcmsg.Sys{Machine: "ship"}
			d, err := oncrpc.Call(t.Context(), "tcp", at, rpcmsg.Call{Program: program, Version: version, Procedure: procedure, Flavor: rpcmsg.AuthSys, Cred: root.Append(nil)}, args)
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		d := call(nfs3.MountProgram, nfs3.MountVersion, nfs3.ProcMnt, xdr.AppendOpaque(nil, "/"))
		d.Uint32()
		create := nfs3.CreateArgs{Name: nfs3.Name{Dir: d.Opaque(nfs3.MaxHandle), Name: "f"}} // in a directory of root
		d = call(nfs3.Program, nfs3.Version, nfs3.ProcCreate, create.Append(nil))
		if got := nfs3.Status(d.Uint32()); got != want {
			t.Errorf("%q: root of a client makes a file in /: status %d, want %d", squash, got, want)
		}
	}
}

// The log of the start says which exports nobody can mount, and why.
func TestWarnOfExports(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen = t.TempDir(), "off"
	running := serving(t, cfg)
	others := []string{"192.0.2.1"}
	for name, c := range map[string]struct {
		listen  string
		exports []config.Export
		want    string // "": no warning
	}{
		"none":             {"auto", nil, ""},
		"this machine":     {"auto", []config.Export{{Path: "/"}}, ""},
		"a volume":         {"auto", []config.Export{{Path: "/main"}}, ""},
		"no such path":     {"auto", []config.Export{{Path: "/photos"}}, "path=/photos"},
		"not reached":      {"auto", []config.Export{{Path: "/", Clients: others}}, "set nfs.listen"},
		"nobody is named":  {"0.0.0.0:2049", nil, "there is no [[export]]"},
		"somebody reached": {"0.0.0.0:2049", []config.Export{{Path: "/", Clients: others}}, ""},
	} {
		var log bytes.Buffer
		own := cfg                                        // the running server reads its configuration meanwhile
		own.NFS.Listen, own.Exports = c.listen, c.exports // as if the door were open there
		s := &server{store: running.store, log: slog.New(slog.NewTextHandler(&log, nil))}
		s.warnOfExports(t.Context(), &own)
		if got := log.String(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: the log says %q; want %q", name, got, c.want)
		}
	}
}

// A further metadata group has no doors, and must not tell the operator to open them.
func TestFurtherGroupSaysNothingOfExports(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Group, cfg.NFS.Listen, cfg.Exports = 1, "off", []config.Export{{Path: "/", Clients: []string{"10.0.0.1"}, Squash: "root"}}
	var said bytes.Buffer
	s := &server{log: slog.New(slog.NewTextHandler(&said, nil))}
	if s.warnOfExports(t.Context(), &cfg); said.Len() > 0 {
		t.Error(said.String())
	}
}
