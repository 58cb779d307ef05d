package keyspace

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server is a real volume with a hook.
type server struct {
	vfs.FS
	t *testing.T

	beforeOpenDir func()
}

func (s *server) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	if s.beforeOpenDir != nil {
		s.beforeOpenDir()
	}
	return s.FS.OpenDir(ctx, c, ino)
}

// rig is a versioned bucket.
type rig struct {
	*Bucket
	*server
}

func newRig(t *testing.T) *rig {
	engine, err := mem.Open(mem.Options{})
	must(t, err)
	m, err := meta.Open(t.Context(), engine, meta.Options{})
	must(t, err)
	store, err := blob.New(blob.Options{Index: m, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	must(t, err)
	vol, err := m.CreateVolume(t.Context(), meta.Volume{Name: "main", Encrypted: true})
	must(t, err)
	fs, err := local.New(local.Options{Meta: m, Blob: local.AdaptBlobStore(store), Volume: vol.ID})
	must(t, err)
	t.Cleanup(func() {
		must(t, fs.Close(context.Background()))
		must(t, m.Check(context.Background(), vol.ID, nil, func(p meta.Problem) { t.Error(p.Text) }))
		must(t, errors.Join(store.Close(), engine.Close()))
	})
	s, c := &server{FS: fs, t: t}, &fsapi.Cred{Door: fsapi.ParseDoor("s3")}
	made, err := s.Batch(t.Context(), c, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/box"}, {Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr, Data: []byte(`{"versioning":"Enabled"}`)},
	})
	must(t, err)
	return &rig{&Bucket{FS: s, Root: &made[1], Path: "/box", Versioned: true, UserCred: c, ServerCred: c}, s}
}

// version is an id with a size, which is 0 for a delete marker.
type version struct {
	id   string
	size int64
}

func (r *rig) resolve(key string) *Target {
	r.t.Helper()
	target, err := r.Resolve(r.t.Context(), key)
	must(r.t, err)
	return target
}

func (r *rig) write(target *Target, size int64, null bool) (_ version, err error) {
	v := &NewVersion{Record: new(objectmeta.Record), Data: make([]byte, size)}
	if v.Record.SetVersion(objectmeta.NewVersionName(time.Now(), target.NewestVersionName, null)); size == 0 {
		err = r.PutDeleteMarker(r.t.Context(), target, v, false)
	} else {
		_, err = r.Put(r.t.Context(), target, v, false, new(vfs.DirSync))
	}
	return version{objectmeta.VersionID(v.Record.Version), size}, err
}

func (r *rig) add(key string, size int64) version {
	r.t.Helper()
	v, err := r.write(r.resolve(key), size, false)
	must(r.t, err)
	return v
}

func (r *rig) remove(key, id string) (err error) {
	for range MaxTries {
		var o *Object
		if o, err = r.FindVersion(r.t.Context(), key, id); err == nil || IsMissing(err) {
			err = r.DeleteVersion(r.t.Context(), key, id, o, false)
		}
		if !LostRace(err) {
			break
		}
	}
	return err
}

func (r *rig) expect(key string, want ...version) {
	r.t.Helper()
	all, err := r.Versions(r.t.Context(), key)
	must(r.t, err)
	var got []version
	for _, o := range all {
		got = append(got, version{o.ID, o.Size()})
	}
	if !slices.Equal(got, want) || len(all) > 0 && all[0].Noncurrent != all[0].Record.IsDeleteMarker {
		r.t.Fatalf("%.20s has the versions %v, want %v", key, got, want)
	}
}

func (r *rig) expectKeys(want ...string) {
	r.t.Helper()
	it := r.List(r.t.Context(), ListOptions{Versions: true, Pool: new(Pool)})
	defer it.Close()
	var got []string
	e, ok, err := it.Next()
	for ; ok; e, ok, err = it.Next() {
		got = append(got, e.Key)
	}
	if err != nil || !slices.Equal(got, want) {
		r.t.Fatalf("the keys are %.20q, %v; want %.20q", got, err, want)
	}
}

// Each key behaves as a list of versions.
func TestVersionsAreAList(t *testing.T) {
	keys := []string{"a", "a-b", "a/", "a/b", "d/e/" + strings.Repeat("l", 300)}
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, random, want := newRig(t), rand.New(rand.NewPCG(seed, 0)), map[string][]version{}
			for step := range int64(300) {
				key := keys[random.IntN(len(keys))]
				if list := want[key]; len(list) > 0 && random.IntN(5) < 2 {
					i := random.IntN(len(list))
					must(t, errors.Join(r.remove(key, list[i].id), r.remove(key, list[i].id)))
					want[key] = slices.Delete(list, i, i+1)
				} else {
					v, err := r.write(r.resolve(key), step*random.Int64N(3), random.IntN(4) == 0)
					must(t, err)
					want[key] = slices.Insert(slices.DeleteFunc(list, func(old version) bool { return old.id == v.id }), 0, v)
				}
				r.expect(key, want[key]...)
				r.expectKeys(slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return len(want[key]) == 0 })...)
			}
		})
	}
}

// No lock orders these deletions, as if each came from another node.
func TestParallelDeletions(t *testing.T) {
	r := newRig(t)
	oldest := r.add("k", 1)
	for range 10 {
		var all []version
		for i := range int64(16) {
			all = append(all, r.add("k", i%3))
		}
		var wg sync.WaitGroup
		for _, v := range all {
			wg.Go(func() {
				if err := r.remove("k", v.id); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		r.expect("k", oldest)
	}
}

func TestOutdatedLookups(t *testing.T) {
	r := newRig(t)
	object, marker := r.add("k", 1), r.add("k", 0)
	deleted := r.resolve("k")
	must(t, r.remove("k", marker.id))
	if _, err := r.write(deleted, 0, false); !LostRace(err) {
		t.Errorf("a delete marker for a key whose object has returned: %v", err)
	}
	if err := r.DeleteVersion(t.Context(), "k", object.id, nil, false); !LostRace(err) {
		t.Errorf("deleting a version that the lookup has missed: %v", err)
	}
	o, err := r.FindVersion(t.Context(), "k", object.id)
	must(t, err)
	newer := r.add("k", 2)
	must(t, r.DeleteVersion(t.Context(), "k", object.id, o, false))
	r.expect("k", newer)
}

func TestVersionOpsNeedPermission(t *testing.T) {
	r := newRig(t)
	old, current, marker := r.add("k", 1), r.add("k", 2), r.add("gone", 0)
	for c, want := range map[*fsapi.Cred]fsapi.Kind{
		{Uid: 7, Gid: 7, Door: r.ServerCred.Door}: fsapi.Access, {Door: fsapi.ParseDoor("webdav")}: fsapi.NotPermitted, {Door: fsapi.ParseDoor("fuse")}: fsapi.NotPermitted,
	} {
		r.UserCred = c
		_, errPut := r.write(r.resolve("k"), 3, false)
		_, errMark := r.write(r.resolve("k"), 0, false)
		_, errNew := r.write(r.resolve("new"), 0, false)
		for i, err := range []error{errPut, errMark, errNew, r.remove("k", old.id), r.remove("k", current.id), r.remove("gone", marker.id)} {
			if !errors.Is(err, want) {
				t.Errorf("change %d through %s: %v, want %v", i, c.Door.Name, err, want)
			}
		}
	}
	r.expect("k", current, old)
	r.expectKeys("gone", "k")
}

// History has the owner, sticky bit and ACL of its folder. None of them may keep an empty history from being removed.
func TestEmptyHistoryIsRemoved(t *testing.T) {
	r := newRig(t)
	const none = ^uint32(0)
	acl := vfs.ACL{
		{Tag: vfs.ACLUserObj, Perm: 7, ID: none}, {Tag: vfs.ACLUser, Perm: 7, ID: 7}, {Tag: vfs.ACLGroupObj, ID: none},
		{Tag: vfs.ACLMask, Perm: 7, ID: none}, {Tag: vfs.ACLOther, ID: none},
	}
	must(t, r.Setxattr(t.Context(), r.ServerCred, r.Root.Ino, "system.posix_acl_access", acl.Bytes(), 0))
	_, err := r.Batch(t.Context(), r.ServerCred, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box", Set: vfs.SetAttr{Mode: new(uint32(0o1770))}}})
	must(t, err)
	r.UserCred = &fsapi.Cred{Uid: 7, Gid: 7, Door: r.ServerCred.Door}
	for _, key := range []string{"k", strings.Repeat("l", 300)} {
		for _, v := range []version{r.add(key, 1), r.add(key, 0)} {
			must(t, r.remove(key, v.id))
		}
	}
	r.expectKeys()
}

// History keeps the mode that its folder had when it was created.
func TestReadOnlyFolderProtectsHistory(t *testing.T) {
	r := newRig(t)
	chmod := func(mode uint32) {
		_, err := r.Batch(t.Context(), r.ServerCred, []vfs.Op{{Kind: vfs.OpSetattr, Path: "/box", Set: vfs.SetAttr{Mode: &mode}}})
		must(t, err)
	}
	chmod(0o777)
	old, marker := r.add("k", 1), r.add("k", 0)
	chmod(0o755)
	r.UserCred = &fsapi.Cred{Uid: 7, Gid: 7, Door: r.ServerCred.Door}
	_, errMark := r.write(r.resolve("k"), 0, false)
	if err := r.remove("k", old.id); !errors.Is(err, fsapi.Access) || !errors.Is(errMark, fsapi.Access) {
		t.Errorf("deleting a version: %v; adding a marker: %v", err, errMark)
	}
	r.expect("k", marker, old)
}

// A lifecycle rule ages a version from the time of the one listed before it, so a newer one there would expire at once.
func TestVersionsWhileReplaced(t *testing.T) {
	for n := range 2 {
		r := newRig(t)
		old, current := r.add("k", 1), r.add("k", 2)
		r.beforeOpenDir = func() {
			if n--; n == -1 {
				r.add("k", 3)
				r.add("k", 0)
			}
		}
		r.expect("k", current, old)
	}
}

func TestLongKeyBecomesPrefix(t *testing.T) {
	r, long := newRig(t), strings.Repeat("l", 300)
	r.add(long, 1)
	r.add(long+"/k", 1)
	r.expectKeys(long, long+"/k")
}
