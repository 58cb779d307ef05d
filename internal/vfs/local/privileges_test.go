package local_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// A write token has uid 0 but is no administrator: a program that it changes loses its privileges.
// A retained one keeps them, since the write is refused.
func TestUnprivilegedRootClearsSetID(t *testing.T) {
	r := newRig(t, rigOptions{})
	token, mode := &fsapi.Cred{Unprivileged: true}, uint32(0o6755)
	for name, want := range map[string]uint32{"written": 0o755, "put": 0o755, "retained": mode} {
		r.put(name, []byte("program"))
		ino := r.path(name).Ino
		_, err := r.fs.Setattr(r.ctx, fsapi.Root, ino, vfs.SetAttr{Mode: &mode})
		r.ok(err)
		f, err := r.fs.Open(r.ctx, token, ino, vfs.OpenWrite)
		r.ok(err)
		switch name {
		case "written":
			r.write(f, []byte("x"), 0)
		case "put":
			_, err = r.fs.Batch(r.ctx, token, []vfs.Op{{Kind: vfs.OpPut, Path: name, Data: []byte("x")}})
			r.ok(err)
		case "retained":
			r.ok(r.fs.SetRetention(r.ctx, fsapi.Root, ino, policy.Retained{Hold: true}, policy.Override{}))
			_, err = f.WriteAt(r.ctx, []byte("x"), 0)
			r.fails(fsapi.Immutable, err)
		}
		r.ok(f.Close())
		if got := r.path(name).Mode; got != want {
			t.Errorf("%s has mode %o, want %o", name, got, want)
		}
	}
}
