package webdav

import (
	"context"
	"net/http"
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
