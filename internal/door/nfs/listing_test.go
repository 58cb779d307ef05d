package nfs

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/nfs4c"
)

// listed4 is the rest of a small directory after a cookie.
func listed4(c *client4, dir []byte, cookie uint64) (names []string, cookies []uint64) {
	c.Helper()
	for _, e := range nfs4c.Last[nfs4.ReaddirRes](c.do(put(dir), &nfs4.ReaddirArgs{Cookie: cookie, MaxCount: 8000})).Entries {
		names, cookies = append(names, e.Name), append(cookies, e.Cookie)
	}
	return names, cookies
}

// continuesWith checks what each kind of READDIR returns after a cookie.
func continuesWith(s *site, path string, cookie uint64, want []string) {
	s.Helper()
	c, p := s.client(), s.door.mount(s.TB, "/")
	dir := c.find(path)
	if got, _ := listed4(c, dir, cookie); !slices.Equal(got, want) {
		s.Errorf("%s, version 4: got %q, want %q", path, got, want)
	}
	for _, plus := range []bool{false, true} {
		status, entries, _ := p.readdir(dir, cookie, 8000, plus)
		var got []string
		for _, e := range entries {
			got = append(got, e.name)
		}
		if status != nfs3.OK || !slices.Equal(got, want) {
			s.Errorf("%s, version 3, plus %v: got %q (%v), want %q", path, plus, got, status, want)
		}
	}
}

// TestListingContinuesAtLostName: the entry at the cookie goes, and so does the server that has listed it (D23).
func TestListingContinuesAtLostName(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c, fs, ctx, root := s.client(), s.st.Local, t.Context(), fsapi.Root
		cookies := map[string]uint64{}
		for what, change := range map[string]func(d fsapi.Ino) error{
			"deleted":   func(d fsapi.Ino) error { return fs.Unlink(ctx, root, d, "c") },
			"replaced":  func(d fsapi.Ino) error { return fs.Rename(ctx, root, d, "b", d, "c", 0) },
			"exchanged": func(d fsapi.Ino) error { return fs.Rename(ctx, root, d, "b", d, "c", vfs.RenameExchange) },
			"renamed":   func(d fsapi.Ino) error { return fs.Rename(ctx, root, d, "c", d, "0", 0) },
			"moved":     func(d fsapi.Ino) error { return fs.Rename(ctx, root, d, "c", fsapi.RootIno, "out", 0) },
		} {
			for _, linked := range []bool{false, true} {
				path := fmt.Sprint("/", what, "-linked-", linked)
				dir := c.dir(c.find("/"), path[1:])
				d := s.stat(path).Ino
				for _, name := range []string{"e", "a", "d", "b", "c"} {
					var err error
					if linked && name == "c" {
						_, err = fs.Link(ctx, root, s.stat(path+"/e").Ino, d, name)
					} else {
						_, err = fs.Mknod(ctx, root, d, name, vfs.NewNode{Type: fsapi.TypeRegular})
					}
					ok(s, err)
				}
				_, at := listed4(c, dir, 0)
				cookies[path] = at[2]
				ok(s, change(d))
				ok(s, vfs.SyncDir(ctx, fs, root, d))
			}
		}
		lose()
		for path, cookie := range cookies {
			continuesWith(s, path, cookie, []string{"d", "e"})
		}
	})
}

// TestUnknownCookieOmitsNothing: clients take an error for the end of the directory.
func TestUnknownCookieOmitsNothing(t *testing.T) {
	s := newSite(t)
	c := s.client()
	c.dir(c.find("/"), "a")
	continuesWith(s, "/", 1<<40, []string{"a"})
}

// TestGeneratedListingsContinue: directories that are not stored lose their first entry during a listing.
func TestGeneratedListingsContinue(t *testing.T) {
	s := newSite(t)
	c, fs, ctx := s.client(), s.st.Local, t.Context()
	ok(t, fs.SetPolicy(ctx, fsapi.Root, fsapi.RootIno, policy.Policy{Trash: time.Hour}))
	var exports []export.Export
	for _, name := range []string{"a", "b", "c", "d"} {
		_, err := fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: name})
		ok(t, err)
		c.file(c.find("/"), name, "content")
		ok(t, fs.Unlink(ctx, fsapi.Root, fsapi.RootIno, name))
		c.dir(c.find("/"), name)
		exports = append(exports, with("/"+name, nil))
	}
	check := func(path string, remove func(name string)) {
		names, cookies := listed4(c, c.find(path), 0)
		if len(names) != 4 {
			t.Fatalf("%s has %q", path, names)
		}
		remove(names[0])
		for i, cookie := range cookies {
			if got, _ := listed4(c, c.find(path), cookie); !slices.Equal(got, names[i+1:]) {
				t.Errorf("%s after %s: got %q, want %q", path, names[i], got, names[i+1:])
			}
		}
	}
	check("/.strake/snapshots", func(name string) { ok(t, fs.DeleteSnapshot(ctx, fsapi.Root, name)) })
	check("/.strake/trash", func(name string) {
		_, err := fs.EmptyTrash(ctx, s.stat("/.strake/trash/"+name).Ino, time.Time{})
		ok(t, err)
	})
	s.export(exports...)
	check("/", func(name string) {
		s.export(slices.DeleteFunc(exports, func(x export.Export) bool { return x.Path == "/"+name })...)
	})
}
