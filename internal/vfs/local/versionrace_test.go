package local_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// keepsVersions checks that each text is the content of a version of /b/f.
func (r *rig) keepsVersions(texts ...string) {
	r.Helper()
	const history = "/b/" + vfs.VersionsName + "/f/"
	paths := []string{"/b/f"}
	for _, name := range r.names(r.path(history).Ino, fsapi.Root) {
		paths = append(paths, history+name)
	}
	var versions []string
	for _, path := range paths {
		f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(path).Ino, vfs.OpenRead)
		r.ok(err)
		versions = append(versions, string(r.read(f, 0, 100)))
		r.ok(f.Close())
	}
	for _, text := range texts {
		if !slices.Contains(versions, text) {
			r.Errorf("the version %q is lost: the key has %q", text, versions)
		}
	}
}

// atEachStep runs a test repeatedly. In run i, race starts rival after the i-th read of the metadata by call.
func atEachStep(t *testing.T, test func(r *rig, race func(call, rival func() error))) {
	for step, reached := 0, true; reached && !t.Failed(); step++ {
		synctest.Test(t, func(t *testing.T) {
			r, spy := newSpiedRig(t)
			test(r, func(call, rival func() error) {
				synctest.Wait() // for the janitor
				start, done := overtake(rival)
				hook := start
				for range step {
					next := hook
					hook = hookOf(func() { spy.afterView.Store(next) })
				}
				spy.afterView.Store(hook)
				r.ok(call())
				if reached = spy.afterView.Swap(nil) == nil; !reached {
					(*start)()
				}
				r.ok(<-done)
			})
			r.check()
		})
	}
}

func (r *rig) tryRestore() error {
	_, err := r.fs.RestoreSnapshot(r.ctx, fsapi.Root, local.RestoreRequest{Snapshot: "s", Path: "/b/f"}, nil)
	return err
}

// A put to a hard-linked file and a restore both store their version in the inode that the writer has open.
func TestWriterCannotChangeAVersionMadeInPlace(t *testing.T) {
	for name, write := range map[string]func(*rig, *fsapi.Cred, vfs.File) error{
		"write": func(r *rig, _ *fsapi.Cred, f vfs.File) error {
			_, err := f.WriteAt(r.ctx, []byte("X"), 0)
			return err
		},
		"staged write": func(r *rig, c *fsapi.Cred, f vfs.File) error {
			_, _, err := r.fs.StageWrite(r.ctx, c, f.Ino(), false, vfs.StagedWrite{Off: 2, N: 1, Bytes: &away{data: []byte("X")}})
			return err
		},
		"ftruncate": func(r *rig, _ *fsapi.Cred, f vfs.File) error { return f.Truncate(r.ctx, 2) },
		"truncate": func(r *rig, c *fsapi.Cred, f vfs.File) error {
			_, err := r.fs.Setattr(r.ctx, c, f.Ino(), vfs.SetAttr{Size: new(int64(2))})
			return err
		},
		"fallocate": func(r *rig, _ *fsapi.Cred, f vfs.File) error { return f.Allocate(r.ctx, vfs.AllocZero, 0, 2) },
		"copy": func(r *rig, _ *fsapi.Cred, f vfs.File) error {
			source := r.create("source")
			defer source.Close()
			_, err := source.CopyRange(r.ctx, 0, f, 0, 1)
			return err
		},
	} {
		for want, replace := range map[string]func(*rig) error{
			"uploaded": func(r *rig) error { return r.tryBatch(vfs.Op{Kind: vfs.OpPut, Path: "b/f", Data: []byte("uploaded")}) },
			"restored": (*rig).tryRestore,
		} {
			for _, c := range []*fsapi.Cred{byMount, byRequest} {
				t.Run(name+"/"+want+"/"+c.Door.Name, func(t *testing.T) {
					atEachStep(t, func(r *rig, race func(call, rival func() error)) {
						r.upload("/source", "X")
						r.bucket("Suspended", local.Quota{}) // so that the next upload keeps no copy
						r.upload("/b/f", "restored")
						r.batch(vfs.Op{Kind: vfs.OpLink, Path: "b/f", To: "link"})
						r.snapshot("s")
						r.upload("/b/f", "first")
						r.setxattr("/b", vfs.BucketXattr, `{"versioning":"Enabled"}`)
						f, err := r.fs.Open(r.ctx, c, r.path("/b/f").Ino, rw)
						r.ok(err)
						defer f.Close()
						r.write(f, []byte("F"), 0)

						race(func() error { return write(r, c, f) }, func() error { return replace(r) })
						r.ok(write(r, c, f))
						r.keepsVersions("first", want)
					})
				})
			}
		}
	}
}

func TestRequestCannotChangeTheVersionThatARenameMade(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.bucket("Enabled", local.Quota{})
	r.upload("/b/f", "first")
	f := r.create("f")
	defer f.Close()
	r.write(f, []byte("moved"), 0)
	r.mv("/f", "/b/f")
	r.write(f, []byte("X"), 0)
	r.keepsVersions("first", "moved", "Xoved")
}

func TestRestoreKeepsAConcurrentUpload(t *testing.T) {
	put := vfs.Op{Kind: vfs.OpPut, Path: "b/f", Data: []byte("uploaded")}
	for name, ops := range map[string][]vfs.Op{
		"in place": {put},
		"renamed":  {{Kind: vfs.OpPut, Path: "new", Data: put.Data}, {Kind: vfs.OpRename, Path: "new", To: put.Path}},
	} {
		t.Run(name, func(t *testing.T) {
			atEachStep(t, func(r *rig, race func(call, rival func() error)) {
				r.bucket("Enabled", local.Quota{})
				r.upload("/b/f", "")
				r.upload("/b/f", "first") // the clock stands still: this gives it another content stamp than a new file's
				r.snapshot("s")
				r.upload("/b/f", "second")
				race(r.tryRestore, func() error { return r.tryBatch(ops...) })
				r.keepsVersions("first", "second", "uploaded")
			})
		})
	}
}

// Files of one batch have the same content stamp.
func TestRestoreKeepsAVersionWithTheSameContentStamp(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.bucket("Enabled", local.Quota{})
	r.batch(vfs.Op{Kind: vfs.OpPut, Path: "b/f", Data: []byte("first")}, vfs.Op{Kind: vfs.OpPut, Path: "g", Data: []byte("other")})
	r.snapshot("s")
	r.mv("/g", "/b/f")
	r.ok(r.tryRestore())
	r.holdsText("/b/f", "first")
	r.keepsVersions("other")

	restored := r.image("/b")
	r.ok(r.tryRestore())
	r.same("restored again", r.image("/b"), restored)
}
