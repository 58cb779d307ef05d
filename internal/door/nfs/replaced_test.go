package nfs

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/stack"
)

// TestReplacedFile: a replaced file can be read while it lingers, and from then on until its readers pause. It cannot be
// changed, and a deleted file is stale at once.
func TestReplacedFile(t *testing.T) {
	for name, rules := range map[string]policy.Policy{"no trash": {}, "trash": {Trash: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			st := stack.Start(t, stack.Options{Policy: rules, VFSOptions: func(o *local.Options) { o.Linger = time.Hour }})
			s := serve(t, volumes{mainVolume: st.Local}, open)
			p := s.mount(t, "/")
			replaced := func(name string) []byte {
				old := p.file(p.root, name, "old")
				p.file(p.root, "new", "new")
				status, _, _ := p.rename(p.root, "new", p.root, name)
				p.want("rename", status, nfs3.OK)
				return old
			}
			read := func(what string, fh []byte, want nfs3.Status) {
				t.Helper()
				if status, data, _ := p.read(fh, 0, 10); status != want || want == nfs3.OK && string(data) != "old" {
					t.Errorf("%s: status %d, %q", what, status, data)
				}
			}
			busy, idle, deleted := replaced("busy"), replaced("idle"), p.file(p.root, "deleted", "old")

			read("before it is deleted", deleted, nfs3.OK)
			status, _ := p.take(nfs3.ProcRemove, p.root, "deleted")
			p.want("remove", status, nfs3.OK)
			read("deleted", deleted, nfs3.Stale)

			status, a := p.getattr(busy)
			if status != nfs3.OK || a.Nlink != 0 || a.Size != 3 || p.access(busy, nfs3.AccessRead) != nfs3.AccessRead {
				t.Fatalf("a replaced file: status %d, %+v", status, a)
			}
			p.want("write", p.write(busy, 0, []byte("x"), nfs3.FileSync).Status, nfs3.Stale)
			status, _ = p.setattr(busy, nfs3.SetAttr{Size: at(uint64(0))}, nil)
			p.want("truncate", status, nfs3.Stale)
			status, _, _ = p.link(busy, p.root, "back")
			p.want("link", status, nfs3.Stale)

			// A call under way keeps a slow machine from looking like a pause.
			c, _ := s.layer.Begin(t.Context(), &oncrpc.Request{Call: rpcmsg.Call{Flavor: rpcmsg.AuthSys, Cred: p.who.Append(nil)}})
			target, err := c.Find(busy)
			ok(t, err)
			f, err := c.Open(target, vfs.OpenRead)
			ok(t, err)
			read("while it lingers", busy, nfs3.OK)
			st.Local.ReclaimNow() // ends the lingering
			read("without a pause", busy, nfs3.OK)
			read("too late", idle, nfs3.Stale)
			f.Unref()
			s.layer.CloseIdle()
			read("after a pause", busy, nfs3.Stale)
		})
	}
}
