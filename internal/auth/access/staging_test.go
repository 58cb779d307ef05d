package access_test

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A door stages a write in a temporary file, also for a user who may read nothing.
func TestWriterClonesOnlyItsTemporaryFile(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	r.has(vfs.Op{Kind: vfs.OpMkdir, Path: "/box", Mode: 0o777}, vfs.Op{Kind: vfs.OpPut, Path: "/box/f", Data: []byte("secret"), Mode: 0o666})
	v := r.user("ann", 7, statement("Allow", "s3:PutObject", "box/*")).v
	open := func(name string, flags vfs.OpenFlags) vfs.File {
		_, f, err := v.Create(ctx, fsapi.Root, r.stat("/box").Ino, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite|flags)
		r.ok(err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	staged, target := open(v.RewriteName("f"), vfs.OpenExcl), open("f", 0)
	if _, err := target.CopyRange(ctx, 0, staged, 0, 6); !errors.Is(err, fsapi.Access) {
		t.Errorf("a clone of the existing file: %v", err)
	}
	_, err := staged.WriteAt(ctx, []byte("new"), 0)
	r.ok(err)
	if n, err := staged.CopyRange(ctx, 0, target, 0, 3); n != 3 || err != nil {
		t.Errorf("a clone of the temporary file: %d bytes, %v", n, err)
	}
}
