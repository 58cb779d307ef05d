//go:build linux

package fuse

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// TestRealName asks as Samba's module vfs_glusterfs_fuse does, through the kernel.
func TestRealName(t *testing.T) {
	fs := model.New(model.Options{})
	put(t, fs, "Straße Ärger.TXT", "")
	put(t, fs, "i", "")
	put(t, fs, "both", "")
	put(t, fs, "BOTH", "")
	s := mountFS(t, fs, nil)
	ask := func(dir, name string) string {
		t.Helper()
		b := make([]byte, 256)
		n, err := unix.Getxattr(filepath.Join(s.Dir(), dir), realName+name, b)
		if err != nil {
			return err.Error()
		}
		return strings.TrimSuffix(string(b[:n]), "\x00")
	}
	none := unix.ENODATA.Error()
	for _, tc := range []struct{ name, want string }{
		{"straße äRGER.txt", "Straße Ärger.TXT"},
		{"strasse ärger.txt", none},
		{"I", "i"},
		{"ı", none}, // for Windows it is another letter
		{"both", "both"},
		{"BOTH", "BOTH"},
		{"new", none},
		{"", none},
	} {
		if got := ask("", tc.name); got != tc.want {
			t.Errorf("%q is %q, want %q", tc.name, got, tc.want)
		}
	}
	put(t, fs, "New", "")
	if got := ask("", "new"); got != "New" {
		t.Errorf("what another door made is %q", got)
	}
	if got := ask("New", "x"); got != unix.ENOTDIR.Error() {
		t.Errorf("names in a file: %s", got)
	}
}

// TestFoldedNames compares it with the directories, while others change them.
func TestFoldedNames(t *testing.T) {
	for _, most := range []int{12, 3} { // not enough for all directories; for any
		t.Run(fmt.Sprint(most), func(t *testing.T) { testFoldedNames(t, most) })
	}
}

func testFoldedNames(t *testing.T, most int) {
	ctx := context.Background()
	fs := model.New(model.Options{})
	f := &foldedNames{fs: fs, max: most}
	t.Cleanup(f.close)
	var dirs []fsapi.Ino
	for i := range 4 {
		a, err := fs.Mknod(ctx, other, fsapi.RootIno, fmt.Sprint(i), vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
		must(t, err)
		dirs = append(dirs, a.Ino)
	}
	words := []string{"a", "A", "b", "B", "ä", "Ä", "c", "dd", "dD"}
	rnd := rand.New(rand.NewPCG(1, 2))
	change := func(rnd *rand.Rand) {
		dir, name := dirs[rnd.IntN(len(dirs))], words[rnd.IntN(len(words))]
		to, toName := dirs[rnd.IntN(len(dirs))], words[rnd.IntN(len(words))]
		switch rnd.IntN(5) {
		case 0, 1: // whether it goes is not the question
			_, _ = fs.Mknod(ctx, other, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
		case 2:
			_ = fs.Unlink(ctx, other, dir, name)
		case 3:
			_ = fs.Rename(ctx, other, dir, name, to, toName, 0)
		case 4:
			_ = fs.Rename(ctx, other, dir, name, to, toName, vfs.RenameExchange)
		}
	}
	check := func(dir fsapi.Ino, name string) {
		t.Helper()
		got, err := f.find(ctx, fsapi.Root, dir, name)
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			t.Fatal(err)
		}
		exists := func(name string) bool {
			_, err := fs.Lookup(ctx, fsapi.Root, dir, name)
			return err == nil
		}
		lower, upper := exists(strings.ToLower(name)), exists(strings.ToUpper(name))
		mixed := name == "dD" && exists("dD") || name == "dd" && exists("dD")
		switch {
		case got == "" && (lower || upper || mixed):
			t.Fatalf("%q is not found, and there", name)
		case got != "" && (!exists(got) || !strings.EqualFold(got, name)):
			t.Fatalf("%q is %q, which is not there", name, got)
		}
	}
	for range 5000 {
		change(rnd)
		check(dirs[rnd.IntN(len(dirs))], words[rnd.IntN(len(words))])
		if f.count > f.max+len(words) {
			t.Fatalf("%d names are kept", f.count)
		}
	}

	// While others work, answers may be of before or after; then they are right again.
	var all sync.WaitGroup
	for seed := range uint64(4) {
		all.Go(func() {
			rnd := rand.New(rand.NewPCG(seed, 0))
			for range 2000 {
				change(rnd)
				if _, err := f.find(ctx, fsapi.Root, dirs[rnd.IntN(len(dirs))], "a"); err != nil && !errors.Is(err, fsapi.NoAttr) {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	for _, d := range dirs {
		for _, w := range words {
			check(d, w)
		}
	}
}

// readsFS counts how often directories are read.
type readsFS struct {
	vfs.FS
	reads int
}

type readsDir struct {
	vfs.Dir
	fs *readsFS
}

func (r *readsFS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := r.FS.OpenDir(ctx, c, ino)
	return readsDir{d, r}, err
}

func (d readsDir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	d.fs.reads++
	return d.Dir.Read(ctx, cookie, attrs, fn)
}

// TestFoldedInLargeDirectory: who makes files where there are more names than are kept
// asks for each whether it is there, and the directory is not read for each.
func TestFoldedInLargeDirectory(t *testing.T) {
	fs := &readsFS{FS: model.New(model.Options{})}
	f := &foldedNames{fs: fs, max: 20}
	t.Cleanup(f.close)
	for i := range 200 {
		name := fmt.Sprint("File", i)
		if _, err := f.find(t.Context(), fsapi.Root, fsapi.RootIno, name); !errors.Is(err, fsapi.NoAttr) {
			t.Fatalf("%s is there before it is made: %v", name, err)
		}
		put(t, fs, name, "")
	}
	if fs.reads > 30 {
		t.Errorf("the directory was read %d times for 200 names", fs.reads)
	}
	if got, err := f.find(t.Context(), fsapi.Root, fsapi.RootIno, "FILE77"); got != "File77" {
		t.Errorf("FILE77 is %q, %v", got, err)
	}
}
