package nfs

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// The handle of a file that has left an exported directory is stale, also after a restart, and also for a client
// that mounted what has left.
func TestHandlesStayInExport(t *testing.T) {
	v := inMemory()
	p := serve(t, v, open).mount(t, "/")
	pub, secret := p.dir(p.root, "pub"), p.dir(p.root, "secret")
	p.file(pub, "f", "text")
	p.file(pub, "stays", "text")
	p.file(p.dir(pub, "sub"), "g", "text")

	s := serve(t, v, with("/pub", nil))
	q, sub := s.mount(t, "/pub"), s.mount(t, "/pub/sub")
	_, f, _ := q.lookup(q.root, "f")
	_, stays, _ := q.lookup(q.root, "stays")
	_, g, _ := q.lookup(sub.root, "g")
	status, _, _ := q.read(f, 0, 4)
	q.want("read", status, nfs3.OK)
	for _, name := range []string{"f", "sub"} {
		status, _, _ := p.rename(pub, name, secret, name)
		p.want("rename", status, nfs3.OK)
	}
	for _, q.addr = range []string{s.addr, serve(t, v, with("/pub", nil)).addr} {
		for _, fh := range [][]byte{f, g} {
			status, _, _ := q.read(fh, 0, 4)
			q.want("read", status, nfs3.Stale)
			q.want("write", q.write(fh, 0, []byte("x"), nfs3.Unstable).Status, nfs3.Stale)
			status, _, _ = q.link(fh, q.root, "back")
			q.want("link", status, nfs3.Stale)
		}
		q.want("create", q.create(sub.root, "new", nfs3.Guarded, nfs3.SetAttr{}).Status, nfs3.Stale)
		status, _, _ = q.lookup(q.root, vfs.VirtualName)
		q.want("snapshots", status, nfs3.NoEnt)
		status, _, _ = q.read(stays, 0, 4)
		q.want("what stays", status, nfs3.OK)
	}

	// Clients keep an export that is renamed.
	status, _, _ = p.rename(p.root, "pub", p.root, "public")
	p.want("rename", status, nfs3.OK)
	for _, q.addr = range []string{s.addr, serve(t, v, with("/pub", nil)).addr} {
		status, _, _ = q.read(stays, 0, 4)
		q.want("after a rename of the export", status, nfs3.OK)
	}
}

// A file belongs to an export for as long as one of its names does.
func TestHardLinkInExport(t *testing.T) {
	v := volumes{mainVolume: stored(t)}
	p := serve(t, v, open).mount(t, "/")
	pub, f := p.dir(p.root, "pub"), p.file(p.root, "first", "text")
	for _, dir := range [][]byte{p.root, pub} {
		status, _, _ := p.link(f, dir, "link")
		p.want("link", status, nfs3.OK)
	}
	q := serve(t, v, with("/pub", nil)).mount(t, "/pub")
	_, link, _ := q.lookup(q.root, "link")
	q.addr = serve(t, v, with("/pub", nil)).addr // which has not seen that name
	status, _, _ := q.read(link, 0, 4)
	q.want("read", status, nfs3.OK)
	status, _ = p.take(nfs3.ProcRemove, pub, "link")
	p.want("remove", status, nfs3.OK)
	status, _, _ = q.read(link, 0, 4)
	q.want("read without a name in the export", status, nfs3.Stale)
}

// stored is a volume as a server has it, which knows all names of a file.
func stored(t *testing.T) vfs.FS {
	engine, err := mem.Open(mem.Options{})
	ok(t, err)
	t.Cleanup(func() { ok(t, engine.Close()) })
	m, err := meta.Open(t.Context(), engine, meta.Options{})
	ok(t, err)
	b, err := blob.New(blob.Options{Index: m, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM},
		Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	ok(t, err)
	t.Cleanup(func() { ok(t, b.Close()) })
	v, err := m.CreateVolume(t.Context(), meta.Volume{Name: "v", Encrypted: true, Policy: policy.Default()})
	ok(t, err)
	local, err := local.New(local.Options{Meta: m, Blob: local.AdaptBlobStore(b), Volume: v.ID})
	ok(t, err)
	t.Cleanup(func() { ok(t, local.Close(context.Background())) })
	return trace.Wrap(local, trace.NewLog())
}

func TestRootOfNetworkIsUnprivileged(t *testing.T) {
	rules, err := export.Check([]export.Export{{Path: "/far", Clients: []string{"*"}, Squash: export.SquashNone},
		{Path: "/", Squash: export.SquashNone}})
	ok(t, err)
	if far, here := rules[0].As(fsapi.Cred{}), rules[1].As(fsapi.Cred{}); !far.Unprivileged || here.Unprivileged {
		t.Errorf("root of another machine is %+v, of this one %+v", far, here)
	}
}
