package webdav

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// aclWith is u::rw-,u:1002:---,u:1003:rw-,g::GROUP,m::rw-,o::r-- in the kernel's form.
func aclWith(group byte) []byte {
	return []byte{
		2, 0, 0, 0, 1, 0, 6, 0, 255, 255, 255, 255, 2, 0, 0, 0, 234, 3, 0, 0, 2, 0, 6, 0, 235, 3, 0, 0,
		4, 0, group, 0, 255, 255, 255, 255, 0x10, 0, 6, 0, 255, 255, 255, 255, 0x20, 0, 4, 0, 255, 255, 255, 255,
	}
}

func (r *rig) batch(fs vfs.FS, ops ...vfs.Op) {
	r.t.Helper()
	if _, err := fs.Batch(r.t.Context(), fsapi.Root, ops); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) attrAt(fs vfs.FS, path string) fsapi.Attr {
	r.t.Helper()
	a, err := vfs.Walk(r.t.Context(), fs, fsapi.Root, path, false)
	if err != nil {
		r.t.Fatal(path, err)
	}
	return a
}

func (r *rig) setXattr(fs vfs.FS, path, name string, value []byte) {
	r.t.Helper()
	if err := fs.Setxattr(r.t.Context(), fsapi.Root, r.attrAt(fs, path).Ino, name, value, 0); err != nil {
		r.t.Fatal(err)
	}
}

// metadata describes what a move keeps of some paths below top.
func (r *rig) metadata(fs vfs.FS, top string, paths ...string) (text string) {
	r.t.Helper()
	for _, p := range paths {
		a := r.attrAt(fs, top+p)
		text += fmt.Sprintf("%q %d %o %d:%d %d links %v", p, a.Type, a.Mode, a.Uid, a.Gid, a.Nlink, a.Mtime.UnixNano())
		for _, name := range []string{accessACL, defaultACL, "user.note", httpdoor.MoveXattr} {
			value, _ := fs.Getxattr(r.t.Context(), fsapi.Root, a.Ino, name)
			text += fmt.Sprintf(" %x", value)
		}
		text += "\n"
	}
	return text
}

func own(path string, id, mode uint32) vfs.Op {
	return vfs.Op{Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Uid: &id, Gid: &id, Mode: &mode}}
}

func TestCopyAndMoveKeepMetadata(t *testing.T) {
	r := newRig(t)
	r.batch(r.fs,
		vfs.Op{Kind: vfs.OpPut, Path: "/d/f", Data: []byte("x"), Parents: true}, vfs.Op{Kind: vfs.OpLink, Path: "/d/f", To: "/d/hard"},
		vfs.Op{Kind: vfs.OpSymlink, Path: "/d/soft", Target: "f"}, vfs.Op{Kind: vfs.OpPut, Path: "/d/plain"},
		vfs.Op{Kind: vfs.OpPut, Path: "/d/" + vfs.EmptyName + "/key", Parents: true}, own("/d/f", 1001, 0o644), own("/d", 1001, 0o1775))
	r.setXattr(r.fs, "/d/f", accessACL, aclWith(4))
	r.setXattr(r.fs, "/d/f", "user.note", []byte("n"))
	r.setXattr(r.fs, "/d", defaultACL, aclWith(6))
	r.setXattr(r.other, "/", defaultACL, aclWith(0))
	paths := []string{"", "/f", "/hard", "/soft", "/plain", "/" + vfs.EmptyName + "/key"}
	want := r.metadata(r.fs, "/d", paths...)

	contains(t, r.want(http.StatusMultiStatus, "COPY", "/d", "", "Destination: BASE/partial"), "/partial/", "not valid paths")
	r = r.as("") // a token reaches those keys, and a user does not
	const token = "Authorization: Bearer w"
	r.want(http.StatusCreated, "COPY", "/d", "", "Destination: BASE/copy", token)
	if got := r.metadata(r.fs, "/copy", paths...); got != want {
		t.Errorf("the copy has\n%swant\n%s", got, want)
	}
	r.want(http.StatusCreated, "MOVE", "/d", "", "Destination: BASE/@other/d", token)
	if got := r.metadata(r.other, "/d", paths...); got != want {
		t.Errorf("the moved folder has\n%swant\n%s", got, want)
	}
	r.want(http.StatusNotFound, "PROPFIND", "/d", "", "Depth: 0", token)

	r = r.as("root")
	for range 2 {
		contains(t, r.want(http.StatusConflict, "MOVE", "/copy", "", "Destination: BASE/@other/copy"), "not valid paths")
		r.attrAt(r.fs, "/copy/"+vfs.EmptyName+"/key")
		r.attrAt(r.other, "/copy/f")
	}
}

// A member cannot give files away. The response says so, and the member's own group gains nothing.
func TestMoveOfForeignFiles(t *testing.T) {
	r := newRig(t)
	r.policy(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}`)
	r.batch(r.fs, vfs.Op{Kind: vfs.OpPut, Path: "/b/d/acl", Parents: true}, vfs.Op{Kind: vfs.OpPut, Path: "/b/d/mode"},
		own("/b", 1000, 0o755), own("/b/d", 1000, 0o755), own("/b/d/acl", 1001, 0o644), own("/b/d/mode", 1001, 0o664))
	r.setXattr(r.fs, "/b/d/acl", accessACL, aclWith(6))
	r.batch(r.other, vfs.Op{Kind: vfs.OpMkdir, Path: "/b"}, own("/b", 1000, 0o755))
	resp, text := r.as("ann").do("MOVE", "/b/d", "", "Destination: BASE/@other/b/d")
	if got := resp.Header.Get(notKeptHeader); resp.StatusCode != http.StatusCreated || got != "group, mode, owner" {
		t.Fatalf("%s, not kept: %q: %s", resp.Status, got, text)
	}
	if a := r.attrAt(r.other, "/b/d/mode"); a.Mode != 0o644 {
		t.Errorf("the mode is %o", a.Mode)
	}
	if acl, err := r.other.Getxattr(t.Context(), fsapi.Root, r.attrAt(r.other, "/b/d/acl").Ino, accessACL); !bytes.Equal(acl, aclWith(4)) {
		t.Errorf("the ACL is %x: %v", acl, err)
	}
}

func TestRepeatedMoveLosesNothing(t *testing.T) {
	r := newRig(t)
	put := func(path, content string, day int) []vfs.Op {
		mtime := time.Date(2020, 1, day, 0, 0, 0, 0, time.UTC)
		return []vfs.Op{
			{Kind: vfs.OpPut, Path: path, Data: []byte(content), Parents: true}, {Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Mtime: &mtime}},
		}
	}
	for _, p := range []string{"/d/arrived", "/d/sub/arrived", "/d/sub/changed", "/d/both"} {
		r.batch(r.fs, put(p, "first", 1)...)
	}
	writeMeanwhile := func() (err error) {
		for _, p := range []string{"/d/sub/changed", "/d/both", "/d/new/f"} {
			_, failure := r.fs.Batch(t.Context(), fsapi.Root, put(p, "second", 2))
			err = errors.Join(err, failure)
		}
		return err
	}
	nothing := func() error { return nil }
	r.hookOtherVolume(nothing, writeMeanwhile)
	r.want(http.StatusMultiStatus, "MOVE", "/d", "", "Destination: BASE/@other/d")

	r.hookOtherVolume(nothing, nothing)
	r.batch(r.other, put("/d/both", "third", 3)...)
	contains(t, r.want(http.StatusMultiStatus, "MOVE", "/d", "", "Destination: BASE/@other/d"), "/d/both", "newer")
	r.want(http.StatusCreated, "MOVE", "/d/both", "", "Destination: BASE/d/other")
	r.want(http.StatusNoContent, "MOVE", "/d", "", "Destination: BASE/@other/d")
	r.want(http.StatusNotFound, "PROPFIND", "/d", "", "Depth: 0")
	for p, want := range map[string]string{
		"arrived": "first", "sub/arrived": "first", "sub/changed": "second", "new/f": "second", "both": "third", "other": "second",
	} {
		if got := r.want(http.StatusOK, "GET", "/@other/d/"+p, ""); got != want {
			t.Errorf("%s has %q, want %q", p, got, want)
		}
	}

	r.batch(r.fs, put("/d/only", "another folder", 1)...)
	r.want(http.StatusNoContent, "MOVE", "/d", "", "Destination: BASE/@other/d")
	r.want(http.StatusNotFound, "GET", "/@other/d/arrived", "")
}

// A client that empties a folder, as rclone sync does, descends into the links in it.
func TestDeleteStaysInItsFolder(t *testing.T) {
	r := newRig(t)
	r.batch(r.fs, vfs.Op{Kind: vfs.OpPut, Path: "/synced-not/sub/f", Parents: true}, vfs.Op{Kind: vfs.OpPut, Path: "/synced/v1/f", Parents: true},
		vfs.Op{Kind: vfs.OpSymlink, Path: "/synced/out", Target: "../synced-not"}, vfs.Op{Kind: vfs.OpSymlink, Path: "/synced/current", Target: "v1"})
	contains(t, r.want(http.StatusForbidden, "DELETE", "/synced/out/sub/f", ""), "/synced-not/sub/f")
	r.want(http.StatusForbidden, "DELETE", "/synced/out/sub/", "")
	r.want(http.StatusNoContent, "DELETE", "/synced/current/f", "")
	r.want(http.StatusNoContent, "DELETE", "/synced/out", "")
	r.want(http.StatusOK, "GET", "/synced-not/sub/f", "")
}

// withTrash is a volume that claims to keep what is deleted.
type withTrash struct{ vfs.FS }

func (v withTrash) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name == vfs.KeepsXattr {
		return []byte("trash"), nil
	}
	return v.FS.Getxattr(ctx, c, ino, name)
}

func TestDeleteBehindLinkIntoTheTrash(t *testing.T) {
	r := newRig(t)
	r.options.Access = access.New(volumes{"main": withTrash{r.fs}}, "main")
	r.options.OpenLocal = r.options.Access.Open
	r.start(&httpdoor.Network{})
	r.batch(r.fs, vfs.Op{Kind: vfs.OpPut, Path: "/team/f", Parents: true}, vfs.Op{Kind: vfs.OpMkdir, Path: "/home"},
		vfs.Op{Kind: vfs.OpSymlink, Path: "/home/team", Target: "../team"})
	r.want(http.StatusForbidden, "DELETE", "/home/team/f", "", "User-Agent: rclone/v1.68.0")
	r.want(http.StatusNoContent, "DELETE", "/home/team/f", "")
	r.want(http.StatusNotFound, "GET", "/team/f", "")
}
