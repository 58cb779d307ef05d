package transfer_test

import (
	"context"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// edited is a tree whose listings are changed.
type edited struct {
	transfer.Tree
	edit func(e *transfer.Entry) error // an error ends the listing
}

func (s edited) List(ctx context.Context, dir string) iter.Seq2[*transfer.Entry, error] {
	return func(yield func(*transfer.Entry, error) bool) {
		for e, err := range s.Tree.List(ctx, dir) {
			if err == nil {
				err = s.edit(e)
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// destinations returns one empty tree of each kind.
func destinations(t *testing.T) []transfer.Tree {
	return []transfer.Tree{transfer.NewLocal(t.TempDir()), transfer.NewRemote(server(t), "", "/")}
}

// writeFiles makes files of the given contents, all with one time, and their directories.
func writeFiles(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		name = filepath.Join(root, name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte(content), 0o664))
		must(t, os.Chmod(name, 0o664))
		must(t, os.Chtimes(name, time.Time{}, time.Unix(1e9, 0)))
	}
}

func paths(t *testing.T, tree transfer.Tree) []string {
	t.Helper()
	return slices.Sorted(maps.Keys(picture(t, tree)))
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// nfs4ACL is an ACL in XDR with one entry.
func nfs4ACL(who string) []byte {
	b := append(make([]byte, 16), 0, 0, 0, byte(len(who)))
	b[3] = 1
	return append(append(b, who...), make([]byte, -len(who)&3)...)
}

// What the destination cannot store withholds neither the content nor the other attributes, and is told once.
func TestForeignAttributes(t *testing.T) {
	from := t.TempDir()
	writeFiles(t, from, map[string]string{"small": "s", "large": string(make([]byte, 1<<20))})
	who := "OWNER@"
	src := edited{transfer.NewLocal(from), func(e *transfer.Entry) error {
		e.Xattrs = map[string][]byte{"btrfs.compression": []byte("zlib"), "system.nfs4_acl": nfs4ACL("EVERYONE@"), "user.known": []byte("v")}
		if e.Path == "large" {
			e.Xattrs["system.nfs4_acl"] = nfs4ACL(who)
		}
		return nil
	}}
	for _, dest := range destinations(t) {
		for _, who = range []string{"OWNER@", "ann@example.org"} {
			r := run(t, transfer.Options{Sources: source(src), Dest: dest})
			got := r.Losses()
			if len(got) != 2 || got[0].What != "attribute btrfs.compression" || !got[0].Harmless || got[1].Files != 2 || got[1].Harmless != (who == "OWNER@") {
				t.Errorf("%v, with %s: %+v", dest, who, got)
			}
			if who != "OWNER@" && r.Same.Load() != 2 {
				t.Errorf("%v: the second run found %d files unchanged", dest, r.Same.Load())
			}
		}
		for _, name := range []string{"small", "large"} {
			if e, err := dest.Stat(t.Context(), name); err != nil || e.Mode != 0o664 || string(e.Xattrs["user.known"]) != "v" {
				t.Errorf("%v: %+v, %v", dest, e, err)
			}
		}
	}
}

// A file whose ACL is refused is copied, but stays private.
func TestRefusedACL(t *testing.T) {
	from := t.TempDir()
	writeFiles(t, from, map[string]string{"small": "s", "large": string(make([]byte, 1<<20))})
	src := edited{transfer.NewLocal(from), func(e *transfer.Entry) error {
		e.Xattrs = map[string][]byte{"system.posix_acl_access": []byte("none"), "user.known": []byte("v")}
		return nil
	}}
	for _, dest := range destinations(t) {
		for range 2 {
			equal(t, "failures", copied(t, transfer.Options{Sources: source(src), Dest: dest}).Failed.Load(), 2)
			for name, size := range map[string]int64{"small": 1, "large": 1 << 20} {
				e, err := dest.Stat(t.Context(), name)
				if err != nil || e.Mode != 0o600 || e.Size != size || e.Mtime.Unix() != 1e9 || e.Xattrs["user.known"] == nil {
					t.Errorf("%v: %+v, %v", dest, e, err)
				}
			}
		}
	}
}

// What cannot be examined or listed keeps nothing else from being copied, and is not taken for deleted.
func TestUnreadableIsNotDeleted(t *testing.T) {
	from := t.TempDir()
	writeFiles(t, from, map[string]string{"a": "a", "bad/below": "b", "cut/1": "1", "cut/2": "2", "cut/3": "3"})
	for _, dest := range destinations(t) {
		local := transfer.NewLocal(from)
		run(t, transfer.Options{Sources: source(local), Dest: dest})
		writeFiles(t, from, map[string]string{"z": "new"})
		r := copied(t, transfer.Options{Dest: dest, Delete: true, Sources: source(edited{local, func(e *transfer.Entry) error {
			if e.Path == "bad" {
				*e = transfer.Entry{Path: e.Path, Err: fsapi.Errorf(fsapi.IO, "not connected")}
			}
			if e.Path == "cut/2" {
				return fsapi.Errorf(fsapi.IO, "bad sector")
			}
			return nil
		}})})
		equal(t, "failures", r.Failed.Load(), 2)
		equal(t, "the copy", paths(t, dest), paths(t, local))
		must(t, r.Verify(t.Context()))
		equal(t, "differences", r.Differences(), []transfer.Difference{{Path: "bad", Kind: transfer.Unreadable}, {Path: "cut", Kind: transfer.Unreadable}})
		must(t, os.Remove(filepath.Join(from, "z")))
	}
}

// counted is a tree that counts the bytes that are asked of it.
type counted struct {
	transfer.Tree
	bytes *int64
}

type countedReader struct {
	transfer.Reader
	bytes *int64
}

func (c counted) Open(ctx context.Context, p string, size int64) (transfer.Reader, error) {
	r, err := c.Tree.Open(ctx, p, size)
	return countedReader{r, c.bytes}, err
}

func (c countedReader) Ranges(ctx context.Context, fn func(off, n int64) error) error {
	return c.Reader.Ranges(ctx, func(off, n int64) error {
		*c.bytes += n
		return fn(off, n)
	})
}

// Holes are not read, nor hashed: this file would take hours. Zeros equal a hole, and a byte that has moved is found.
func TestVerifyHoles(t *testing.T) {
	from, to, read := t.TempDir(), t.TempDir(), int64(0)
	write := func(dir string, data string, off int64) {
		name := filepath.Join(dir, "image")
		f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o644)
		must(t, err)
		_, err = f.WriteAt([]byte(data), off)
		must(t, err)
		must(t, f.Truncate(8<<40))
		must(t, f.Close())
		must(t, os.Chtimes(name, time.Time{}, time.Unix(1e9, 0)))
	}
	write(from, "x", 1<<40)
	o := transfer.Options{Sources: source(counted{transfer.NewLocal(from), &read}), Dest: transfer.NewLocal(to)}
	run(t, o)
	write(to, string(make([]byte, 10_000)), 5)
	if run(t, o); read > 1<<20 {
		t.Errorf("%d bytes were read", read)
	}
	write(to, "\x00", 1<<40)
	write(to, "x", 2<<40)
	r := copied(t, o)
	must(t, r.Verify(t.Context()))
	equal(t, "differences", r.Differences(), []transfer.Difference{{Path: "image", Kind: transfer.DiffContent}})
}
