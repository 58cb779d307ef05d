package httpdoor

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// losing removes a directory just before it is opened.
type losing struct {
	vfs.FS
	name string
}

// OpenDir implements vfs.FS.
func (l *losing) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	if dir, name, err := l.Parent(ctx, ino); err == nil && name == l.name {
		if err := l.Rmdir(ctx, c, dir, name); err != nil {
			return nil, err
		}
	}
	return l.FS.OpenDir(ctx, c, ino)
}

// zipped is a zip file of the directory /d, which is made first.
func zipped(t *testing.T, ops ...vfs.Op) []byte {
	t.Helper()
	fs := &losing{model.New(model.Options{}), "gone"}
	if _, err := fs.Batch(t.Context(), fsapi.Root, append([]vfs.Op{{Kind: vfs.OpMkdir, Path: "/d"}}, ops...)); err != nil {
		t.Fatal(err)
	}
	a, err := vfs.Walk(t.Context(), fs, fsapi.Root, "/d", true)
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := Zip(t.Context(), &b, fs, fsapi.Root, a.Ino, "d"); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// A directory that is removed meanwhile does not break off what is sent of the others.
func TestZip(t *testing.T) {
	when := time.Date(2020, 5, 6, 7, 8, 10, 0, time.UTC)
	b := zipped(t,
		vfs.Op{Kind: vfs.OpMkdir, Path: "/d/empty"}, vfs.Op{Kind: vfs.OpSetattr, Path: "/d/empty", Set: vfs.SetAttr{Mtime: &when}},
		vfs.Op{Kind: vfs.OpMkdir, Path: "/d/gone"}, vfs.Op{Kind: vfs.OpPut, Path: `/d/..\..\up`}, vfs.Op{Kind: vfs.OpPut, Path: "/d/z"},
	)
	z, err := zip.NewReader(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]*zip.File{}
	for _, f := range z.File {
		names[f.Name] = f
	}
	if len(names) != 5 || names[ZipNotes] == nil || names["d/"] == nil || names["d/.._.._up"] == nil || names["d/z"] == nil {
		t.Errorf("the zip file has %v", names)
	}
	if f := names["d/empty/"]; f == nil || !f.Modified.Equal(when) {
		t.Errorf("the empty directory is %+v", f)
	}
}

// What people unpack has the names of their files, and programs run.
func TestUnzip(t *testing.T) {
	harness.Tool(t, "unzip")
	mode := uint32(0o700)
	b := zipped(t,
		vfs.Op{Kind: vfs.OpPut, Path: "/d/run"}, vfs.Op{Kind: vfs.OpSetattr, Path: "/d/run", Set: vfs.SetAttr{Mode: &mode}},
		vfs.Op{Kind: vfs.OpPut, Path: "/d/caf\xe9"}, vfs.Op{Kind: vfs.OpPut, Path: "/d/日本"},
		vfs.Op{Kind: vfs.OpSymlink, Path: "/d/link", Target: "run"},
	)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "z.zip"), b, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("unzip", "z.zip")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if target, err := os.Readlink(filepath.Join(dir, "d", "link")); target != "run" {
		t.Errorf("the link leads to %q: %v", target, err)
	}
	for name, want := range map[string]os.FileMode{"run": 0o755, "caf\xe9": 0o644, "日本": 0o644} {
		if i, err := os.Stat(filepath.Join(dir, "d", name)); err != nil || i.Mode() != want {
			t.Errorf("%q: %v, %v", name, i, err)
		}
	}
}

// Every file gets a name of its own, and the notes say what is missing or has another name.
func TestZipNamesAndNotes(t *testing.T) {
	fs := model.New(model.Options{})
	var ops []vfs.Op
	for _, p := range []string{`a\b`, "a_b", `x\_/f`, `x_\/f`, ZipNotes, "private"} {
		ops = append(ops, vfs.Op{Kind: vfs.OpPut, Path: "/" + p, Data: []byte(p), Parents: true})
	}
	ops = append(ops, vfs.Op{Kind: vfs.OpSetattr, Path: "/private", Set: vfs.SetAttr{Mode: new(uint32(0o600))}})
	_, err := fs.Batch(t.Context(), fsapi.Root, ops)
	if err == nil {
		_, err = fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "pipe", vfs.NewNode{Type: fsapi.TypeFIFO, Mode: 0o644})
	}
	var b bytes.Buffer
	if err == nil {
		paths := []string{`a\b`, "a_b", "a_b", `x\_/f`, `x_\`, `x_\/f`, ZipNotes, "private", "pipe"}
		err = ZipSelection(t.Context(), &b, fs, &fsapi.Cred{Uid: 7, Gid: 7}, "/", slices.Values(paths))
	}
	if err != nil {
		t.Fatal(err)
	}
	z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range z.File {
		r, _ := f.Open()
		content, _ := io.ReadAll(r)
		got = append(got, f.Name+"="+string(content))
	}
	want := []string{`a_b (2)=a\b`, "a_b=a_b", ZipNotes + "=" + ZipNotes, `x__/f=x\_/f`, "x__ (2)/=", `x__ (2)/f=x_\/f`}
	if !slices.Equal(got[:len(got)-1], want) {
		t.Errorf("the zip file has %q, want %q", got, want)
	}
	for _, text := range []string{"strake-notes (2).txt=", `left out: "pipe"`, `left out: "private"`, `renamed: "a\\b" is "a_b (2)"`} {
		if notes := got[len(got)-1]; !strings.Contains(notes, text) {
			t.Errorf("the notes lack %s: %s", text, notes)
		}
	}
}

// failingReads is a volume whose files open, but cannot be read.
type failingReads struct {
	vfs.FS
	err error
}

type unreadableFile struct {
	vfs.File
	err error
}

func (f unreadableFile) ReadAt(context.Context, []byte, int64) (int, error) { return 0, f.err }

func (fs failingReads) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := fs.FS.Open(ctx, c, ino, flags)
	return unreadableFile{f, fs.err}, err
}

func TestZipFailsOnReadError(t *testing.T) {
	fs := model.New(model.Options{})
	if _, err := fs.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/f", Data: []byte("x")}}); err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{fsapi.IO, fsapi.Corrupt, fsapi.Access} {
		if Zip(t.Context(), new(bytes.Buffer), failingReads{fs, err}, fsapi.Root, fsapi.RootIno, "d") == nil {
			t.Errorf("a file was left out after the read error %q", err)
		}
	}
}
