package local_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// A restore that began anyway would go on in the background, and take the space that its owner frees for something else.
func TestRestoreThatCannotFitChangesNothing(t *testing.T) {
	const piece = quotaBytes / 4
	for _, deleted := range []string{"folder", "contents"} {
		t.Run(deleted, func(t *testing.T) {
			eachQuota(t, func(r *rig, dir fsapi.Ino) {
				r.batch(vfs.Op{Kind: vfs.OpMkdir, Path: "d/photos"})
				photos, err := r.fs.Lookup(r.ctx, fsapi.Root, dir, "photos")
				r.ok(err)
				r.ok(r.fs.Setxattr(r.ctx, fsapi.Root, fsapi.RootIno, vfs.PolicyXattr, []byte("trash=1h"), 0))
				fill := func(dir fsapi.Ino, name string, size int) {
					f := r.createOwned(dir, name)
					r.write(f, noise(1, size), 0)
					r.ok(f.Close())
					r.ok(r.fs.Syncfs(r.ctx))
				}
				for i := range 3 { // the first "0" cannot come back, so it must not count
					fill(photos.Ino, fmt.Sprint(i%2), piece)
					r.rmIn(photos.Ino, fmt.Sprint(i%2))
				}
				if deleted == "folder" {
					r.rmIn(dir, "photos")
				}
				fill(dir, "a", 2*piece)
				fill(dir, "b", 1)
				before := r.names(dir, fsapi.Root)

				_, err = r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d/photos"})
				r.fails(fsapi.Quota, err)
				if got := r.names(dir, fsapi.Root); !slices.Equal(got, before) || deleted == "contents" && len(r.names(photos.Ino, fsapi.Root)) > 0 {
					r.Errorf("a refused restore has changed the folder, which holds %q", got)
				}

				r.rmIn(dir, "b")
				r.undelete(local.Undelete{Path: "/d/photos"}) // fills the quota to the byte
				if got := r.names(photos.Ino, fsapi.Root); len(got) != 2 {
					r.Errorf("%q came back", got)
				}
			})
		})
	}
}
