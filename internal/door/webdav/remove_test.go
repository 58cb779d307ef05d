package webdav

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// overtaken is a volume in which somebody else always removes a name first.
type overtaken struct{ vfs.FS }

func (o overtaken) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if err := o.FS.Unlink(ctx, c, dir, name); err != nil {
		return err
	}
	return o.FS.Unlink(ctx, c, dir, name)
}

// A file that has lost its name may live on under another, so its DELETE must not succeed. That of its directory does.
func TestDeleteThatLosesARace(t *testing.T) {
	r := newRig(t)
	r.options.Access = access.New(volumes{"main": overtaken{r.fs}}, "main")
	r.options.OpenLocal = r.options.Access.Open
	r.start(&httpdoor.Network{})
	r.want(http.StatusCreated, "MKCOL", "/d", "")
	r.want(http.StatusCreated, "PUT", "/d/a", "x")
	r.want(http.StatusCreated, "PUT", "/d/b", "x")
	r.want(http.StatusNotFound, "DELETE", "/d/a", "")
	r.want(http.StatusNoContent, "DELETE", "/d", "")
}

// syncHooks is a volume that calls a function at Syncfs and at each sync of a directory.
type syncHooks struct {
	vfs.FS
	syncfs, syncDir func() error
}

type hookedDir struct {
	vfs.Dir
	sync func() error
}

func (d hookedDir) Sync(context.Context) error   { return d.sync() }
func (h syncHooks) Syncfs(context.Context) error { return h.syncfs() }

func (h syncHooks) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := h.FS.OpenDir(ctx, c, ino)
	return hookedDir{d, h.syncDir}, err
}

func (r *rig) hookOtherVolume(syncfs, syncDir func() error) {
	r.options.Access = access.New(volumes{"main": r.fs, "other": syncHooks{r.other, syncfs, syncDir}}, "main")
	r.options.OpenLocal = r.options.Access.Open
	r.start(&httpdoor.Network{})
}

func TestMoveKeepsUncopiedChanges(t *testing.T) {
	for _, published := range []bool{false, true} {
		r := newRig(t)
		nothing := func() error { return nil }
		change := func() error {
			_, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{
				{Kind: vfs.OpPut, Path: "/d/new"},
				{Kind: vfs.OpPut, Path: "/d/replaced"},
				{Kind: vfs.OpSetattr, Path: "/d/grown", Set: vfs.SetAttr{Size: new(int64(9))}},
			})
			return err
		}
		r.want(http.StatusCreated, "MKCOL", "/d", "")
		for _, name := range []string{"same", "replaced", "grown"} {
			r.want(http.StatusCreated, "PUT", "/d/"+name, "x")
		}
		if _, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpLink, Path: "/d/same", To: "/d/link"}}); err != nil {
			t.Fatal(err)
		}
		status, has, lacks := http.StatusConflict, "/d/", "/@other/d/"
		if published {
			status, has, lacks = http.StatusMultiStatus, lacks, has
			r.hookOtherVolume(nothing, change)
		} else {
			r.hookOtherVolume(change, nothing)
		}
		r.want(status, "MOVE", "/d", "", "Destination: BASE/@other/d")
		for _, name := range []string{"same", "link"} {
			r.want(http.StatusOK, "GET", has+name, "")
			r.want(http.StatusNotFound, "GET", lacks+name, "")
		}
		for _, name := range []string{"new", "replaced", "grown"} {
			r.want(http.StatusOK, "GET", "/d/"+name, "")
		}
	}
}

func TestProppatchSyncs(t *testing.T) {
	r := newRig(t)
	r.want(http.StatusCreated, "PUT", "/@other/f", "x")
	var synced atomic.Bool
	r.hookOtherVolume(nil, func() error { synced.Store(true); return nil })
	for _, path := range []string{"/@other/f", "/@other/"} {
		r.want(http.StatusMultiStatus, "PROPPATCH", path,
			`<propertyupdate xmlns="DAV:"><set><prop><a xmlns="urn:x">1</a></prop></set></propertyupdate>`)
		if !synced.Swap(false) {
			t.Errorf("%s was not synced", path)
		}
	}
}
