package access_test

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

type oneVolume struct{ fs vfs.FS }

func (v oneVolume) Volume(name string) (vfs.FS, string, error) {
	if name != "" && name != "main" {
		return nil, "", fsapi.NotExist
	}
	return v.fs, "main", nil
}

// unreadableName fails every Lookup of one name.
type unreadableName struct {
	vfs.FS
	name string
}

func (u unreadableName) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if name == u.name {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.IO, "bad sector")
	}
	return u.FS.Lookup(ctx, c, dir, name)
}

// A rename needs more rights if its source or target is a directory, so it must not proceed without knowing.
func TestRenameFailsIfItCannotBeChecked(t *testing.T) {
	for _, name := range []string{"source", "target"} {
		r := newRig(t)
		fs, node := r.volumes["main"], vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777}
		b, err := fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "b", node)
		r.ok(err)
		_, err = fs.Mknod(t.Context(), fsapi.Root, b.Ino, "source", node)
		r.ok(err)
		r.Checker = access.New(oneVolume{unreadableName{fs, name}}, "main")
		u := r.user("ann", 1000, `{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::b/*"}`)
		if err := u.v.Rename(t.Context(), fsapi.Root, b.Ino, "source", b.Ino, "target", 0); !errors.Is(err, fsapi.IO) {
			t.Errorf("with an unreadable %s: %v", name, err)
		}
		if _, err := u.v.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpRename, Path: "b/source", To: "b/target"}}); !errors.Is(err, fsapi.IO) {
			t.Errorf("batch with an unreadable %s: %v", name, err)
		}
	}
}

// stoppingVolumes fails the lookup of every volume but the default one, as a server that stops during a grace period can.
type stoppingVolumes struct{ volumes }

func (v stoppingVolumes) Volume(name string) (vfs.FS, string, error) {
	if name != "" {
		return nil, "", fsapi.Closed
	}
	return v.volumes.Volume(name)
}

// A missing bucket has no policy that could deny, and a sync client takes it for deleted.
func TestUnavailableVolumeIsNoMissingBucket(t *testing.T) {
	c := access.New(stoppingVolumes{newRig(t).volumes}, "main")
	if _, err := c.Bucket(t.Context(), "photos"); !errors.Is(err, fsapi.Closed) {
		t.Errorf("got %v, want the error of the lookup", err)
	}
}
