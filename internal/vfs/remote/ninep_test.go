package remote_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// A node misses a failover while its 9P client closes a file, and Linux drops the error. The file is then
// whole, or on the server's record.
func TestNinePCloseAcrossLostSession(t *testing.T) {
	for name, want := range map[string]struct {
		content string
		lost    bool
	}{
		"unchanged":      {"", true},
		"interrupted":    {"", true},
		"changed":        {"x", true},
		"stored":         {"photo", false},
		"opened by NFS":  {"", true},
		"written by NFS": {"", false}, // its client sends the data again
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, ctx := newRig(t), t.Context()
				r.stop()
				r.flushAge = time.Hour // a crashed server must store nothing
				r.start()
				var offline atomic.Bool
				node := r.client(func(o *remote.Options) {
					o.Dial = func(ctx context.Context) (net.Conn, error) {
						if offline.Load() {
							return nil, net.ErrClosed
						}
						return r.dial(ctx)
					}
				})
				cred, regular := &fsapi.Cred{Door: fsapi.ParseDoor("9p")}, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}
				_, err := node.Mknod(ctx, cred, fsapi.RootIno, "good", regular)
				r.ok(err)
				a, f, err := node.Create(ctx, cred, fsapi.RootIno, "new", regular, vfs.OpenWrite)
				r.ok(err)
				open := func(c *fsapi.Cred) vfs.File {
					g, err := node.Open(ctx, c, a.Ino, vfs.OpenWrite)
					r.ok(err)
					return g
				}
				writer, nfs := f, &fsapi.Cred{Door: fsapi.ParseDoor("nfs")}
				switch name {
				case "opened by NFS":
					defer open(nfs).Close()
				case "written by NFS":
					writer = open(nfs)
					defer writer.Close()
					defer open(cred).Close()
				}
				_, err = writer.WriteAt(ctx, []byte("photo"), 0)
				r.ok(err)
				if name == "stored" {
					r.ok(r.local.FlushAll())
				}
				offline.Store(true)
				r.crash()
				r.start()
				closing, interrupt := context.WithCancel(ctx)
				defer interrupt()
				go func() { // as the door serves Tclunk
					_ = f.Sync(closing, false)
					_ = f.Close()
				}()
				time.Sleep(time.Minute)
				other, err := r.local.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead|vfs.OpenWrite)
				r.ok(err)
				defer other.Close()
				switch name {
				case "interrupted":
					interrupt()
				case "changed":
					_, err = other.WriteAt(ctx, []byte("x"), 0)
					r.ok(err)
				}
				time.Sleep(time.Minute)
				offline.Store(false)
				time.Sleep(time.Minute)

				p := make([]byte, 9)
				if n, err := other.ReadAt(ctx, p, 0); string(p[:n]) != want.content {
					t.Errorf("the file has %q (%v), want %q", p[:n], err, want.content)
				}
				if u := local.FindUnsaved(ctx, r.local, 1); (u.LostFiles > 0) != want.lost {
					t.Errorf("status: %+v", u)
				}
				if got := partialCopies(t, r.local); want.lost && got != "photo" || !want.lost && got != "" {
					t.Errorf("the conflict copies have %q", got)
				}
				check := func(call string, err error) {
					if want.lost && !errors.Is(err, fsapi.Lost) || !want.lost && err != nil {
						t.Errorf("%s: %v", call, err)
					}
				}
				again, err := node.Open(ctx, cred, a.Ino, vfs.OpenRead)
				r.ok(err)
				defer again.Close()
				check("fsync over 9P", again.Sync(ctx, false))
				check("fsync at the server", other.Sync(ctx, false))
				check("rename", node.Rename(ctx, cred, fsapi.RootIno, "new", fsapi.RootIno, "good", 0))
			})
		})
	}
}

// partialCopies returns the joined content of the partial conflict copies in the root.
func partialCopies(t *testing.T, fs vfs.FS) (content string) {
	d, err := fs.OpenDir(t.Context(), fsapi.Root, fsapi.RootIno)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	var entries []fsapi.Dirent
	if err := d.Read(t.Context(), 0, true, func(e fsapi.Dirent) bool { entries = append(entries, e); return true }); err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if !strings.Contains(e.Name, "partial") {
			continue
		}
		f, err := fs.Open(t.Context(), fsapi.Root, e.Ino, vfs.OpenRead)
		if err != nil {
			t.Fatal(err)
		}
		p := make([]byte, e.Attr.Size)
		n, _ := f.ReadAt(t.Context(), p, 0)
		content += string(p[:n])
		f.Close()
	}
	return content
}
