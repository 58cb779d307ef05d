//go:build linux

package model

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func flush(w *world, _ step) error { return post(w.front, "/v1/admin/flush", api.Empty{}) }

// quiesce returns when background work is at rest.
func quiesce(w *world) error { return post(w.front, "/v1/admin/debug/quiesce", api.Empty{}) }

// collect frees space without the usual delay, which a cluster does not allow.
func collect(w *world, _ step) error {
	return post(w.front, "/v1/admin/gc", api.GC{SkipDelay: w.kind != cluster, Surplus: true})
}

// fsck has the server check its records and read its data.
func fsck(w *world, s step) error {
	if err := complete(w, s); err != nil { // a copy that is being repaired is a problem to it
		return err
	}
	return client.Follow(context.Background(), w.front.api, http.MethodPost, "/v1/admin/fsck", api.Fsck{Deep: true}, func(e api.FsckEvent) error {
		if e.Problem != "" || e.Error != "" {
			return violated("fsck", "%s%s", e.Problem, e.Error)
		}
		return nil
	})
}

// runJob starts a background job, and waits until it is done.
func runJob(w *world, kind string, args ...string) error {
	j, err := client.Call[api.Job](context.Background(), w.front.api, http.MethodPost, "/v1/admin/jobs", api.JobStart{Kind: kind, Args: args})
	if err != nil {
		return err
	}
	w.await("the "+kind+" job ends", func() error {
		now, err := get[api.Job](w, "/v1/admin/jobs/show", api.JobID{ID: j.ID})
		if err == nil && now.State != "done" {
			err = fmt.Errorf("the job is %s: %s", now.State, now.Error)
		}
		return err
	})
	return nil
}

func evict(w *world, _ step) error {
	return post(w.front, "/v1/admin/evict", api.Evict{Volume: w.volumeName, Path: "/"})
}

func setPolicy(w *world, s step) error {
	if s.path != "/" {
		if err := w.mkdirAll(s.path); err != nil {
			return err
		}
	}
	w.policies[s.path] = s.name
	return post(w.front, "/v1/admin/policy", api.PolicySet{Volume: w.volumeName, Path: s.path, Policy: "copies=" + s.name})
}

func setQuota(w *world, s step) error {
	w.quota = s.size
	return post(w.front, "/v1/admin/quota", api.QuotaSet{Volume: w.volumeName, Path: quotaDir, Bytes: int64(s.size)})
}

// setRetention leaves out versionsDir, where S3 may put a new version over a retained one.
func setRetention(w *world, s step) error {
	if !w.ordinary(s.path) || below(s.path, versionsDir) || w.retained(s.path) == (s.how != "none") {
		return errSkip
	}
	req := api.RetentionSet{Volume: w.volumeName, Path: s.path, Mode: s.how, Override: true}
	if w.files[s.path].retained = s.how != "none"; w.retained(s.path) {
		req.Until = time.Now().Add(24 * time.Hour)
	}
	return post(w.front, "/v1/admin/retention", req)
}

// putBelowRetained makes a key for which a retained file would have to leave its path.
func putBelowRetained(w *world, s step) error {
	if !w.retained(s.path) {
		return errSkip
	}
	if err := (s3Door{w}).put(s.path+"/below", nil); !isRetained(err) {
		return violated("retention", "a key below a retained file must be refused: %v", err)
	}
	return look(w, s.via, s.path)
}

func snapshot(w *world, s step) error {
	if _, ok := w.snapshots[s.name]; ok {
		return errSkip
	}
	w.snapshots[s.name] = w.clone()
	if err := post(w.front, "/v1/admin/snapshots", api.SnapshotCreate{Volume: w.volumeName, Name: s.name}); err != nil {
		return err
	}
	for p, f := range w.snapshots[s.name].files {
		file, err := explain(w, p)
		if err != nil {
			return err
		}
		f.chunks = chunksOf(file)
	}
	return nil
}

func deleteSnapshot(w *world, s step) error {
	if _, ok := w.snapshots[s.name]; !ok {
		return errSkip
	}
	delete(w.snapshots, s.name)
	return post(w.front, "/v1/admin/snapshots/delete", api.SnapshotReq{Volume: w.volumeName, Name: s.name})
}

func copyFromSnapshot(w *world, s step) error {
	f := w.snapshots[s.name].files[s.path]
	if f == nil || w.files[s.to] != nil {
		return errSkip
	}
	return w.change(s, change{
		do: func() error {
			return post(w.front, "/v1/admin/snapshots/restore", api.SnapshotRestore{Volume: w.volumeName, Name: s.name, Path: s.path, To: s.to})
		},
		apply:  func() { w.writeCopy(s.to, f.data, f.attributes) },
		target: s.to, adds: len(f.data), partial: true,
	})
}

// restoreSnapshot restores the whole volume. Retention and quotas would stop a part of that.
func restoreSnapshot(w *world, s step) error {
	old, ok := w.snapshots[s.name]
	if !ok || w.quota > 0 || w.retained(sorted(w.files)...) {
		return errSkip
	}
	if err := readAll(w, step{door: s.via}); err != nil {
		return err
	}
	before := w.tree
	w.tree = old.clone()
	clear(w.trash) // some of it has come out
	if err := post(w.front, "/v1/admin/snapshots/restore", api.SnapshotRestore{Volume: w.volumeName, Name: s.name}); err != nil {
		return err
	}
	if err := errors.Join(keepHistory(w, before), keepProtection(w, before)); err != nil {
		return err
	}
	for _, p := range w.under(quotaDir) {
		w.charges += len(w.files[p].data)
	}
	return readAll(w, step{door: s.via})
}

// keepProtection follows a restore, which leaves a policy alone where the snapshot's protects less. The model does not
// know which directory is which after moves, so it checks the root and asks for the others.
func keepProtection(w *world, before tree) error {
	w.trashOff = w.trashOff && before.trashOff
	for _, dir := range slices.Concat([]string{"/"}, topDirs, plainDirs, subdirs(), sorted(w.policies), sorted(before.policies)) {
		p, err := get[api.Policy](w, "/v1/admin/policy", api.PathReq{Volume: w.volumeName, Path: dir})
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) {
			continue
		} else if err != nil {
			return err
		}
		text := p.Explicit
		if dir == "/" {
			text = p.Effective
		}
		delete(w.policies, dir)
		for word := range strings.FieldsSeq(text) {
			if copies, ok := strings.CutPrefix(word, "copies="); ok {
				w.policies[dir] = copies
			}
		}
	}
	was, now := strength(before.policies["/"]), strength(w.policies["/"])
	if slices.ContainsFunc(sorted(was), func(tier string) bool { return now[tier] < was[tier] }) {
		return violated("copies", "a restore has lowered the copies of / from %s to %s", before.policies["/"], w.policies["/"])
	}
	return nil
}

func setTrash(w *world, s step) error {
	w.trashOff = s.how == "off"
	return post(w.front, "/v1/admin/policy", api.PolicySet{Volume: w.volumeName, Path: "/", Policy: "trash=" + s.how})
}

func restoreTrash(w *world, s step) error {
	old, ok := w.trash[s.path]
	if !ok || w.files[s.to] != nil {
		return errSkip
	}
	return w.change(s, change{
		do: func() error {
			return post(w.front, "/v1/admin/trash/restore", api.TrashRestore{Volume: w.volumeName, Ino: old.ino, To: s.to})
		},
		apply: func() {
			delete(w.trash, s.path)
			w.put(s.to, old.file)
		},
		target: s.to, adds: len(old.file.data),
	})
}

func emptyTrash(w *world, _ step) error {
	clear(w.trash)
	return post(w.front, "/v1/admin/trash/empty", api.TrashEmpty{Volume: w.volumeName})
}

// syncAll makes the model's state durable as a program can, with fsync. Unlike a flush, that
// leaves data in the journal, copies pending, and the drives' copies of the metadata behind.
func syncAll(w *world) error {
	return w.inEachVolume(func() error { return syncFiles(w, func(*file) bool { return true }) })
}

// syncFiles makes all names of the current volume durable, and the content of some files.
func syncFiles(w *world, which func(*file) bool) error {
	for _, p := range sorted(w.files) {
		if f := w.files[p]; f.unsynced && which(f) {
			if err := w.doors["mount1"].(*mount).fsync(p); err != nil {
				return err
			}
			f.unsynced = false
		}
	}
	maps.DeleteFunc(w.trash, func(_ string, old trashed) bool { return old.file.unsynced }) // nothing is promised of these
	// Changes of names are ordered, so one durable change covers all before it.
	return restDoor{w}.put("/barrier", nil)
}
