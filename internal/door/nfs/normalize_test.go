package nfs

import (
	"bytes"
	"testing"

	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
)

// A name as a Mac sends it finds what Linux saved, also in an export that does not reach the volume's root.
func TestNormalization(t *testing.T) {
	const composed, decomposed = "B\u00e4r", "Ba\u0308r"
	v := inMemory()
	p := serve(t, v, open).mount(t, "/")
	dir := p.dir(p.dir(p.root, "pub"), composed)
	saved := p.file(dir, composed, "text")
	status, _, _ := p.lookup(dir, decomposed)
	p.want("without the option", status, nfs3.NoEnt)

	ok(t, vfs.NormalizeNFC.Set(t.Context(), v[mainVolume]))
	status, found, _ := p.lookup(dir, decomposed)
	if p.want("lookup", status, nfs3.OK); !bytes.Equal(found, saved) {
		t.Error("another file was found")
	}
	q := serve(t, v, with("/pub", nil)).mount(t, "/pub/"+decomposed)
	q.want("create", q.create(q.root, decomposed, nfs3.Guarded, nfs3.SetAttr{}).Status, nfs3.Exist)
	status, _, _ = q.rename(q.root, decomposed, q.root, "o\u0308")
	q.want("rename", status, nfs3.OK)
	q.dir(q.root, "u\u0308")

	ok(t, vfs.NormalizeNone.Set(t.Context(), v[mainVolume]))
	for name, want := range map[string]nfs3.Status{composed: nfs3.NoEnt, "\u00f6": nfs3.OK, "o\u0308": nfs3.NoEnt, "\u00fc": nfs3.OK} {
		status, _, _ := p.lookup(dir, name)
		p.want("lookup of "+name, status, want)
	}
}
