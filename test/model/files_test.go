//go:build linux

package model

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// Variants of steps.
const (
	synced   = "sync"       // a write ends with fsync
	keepTime = "keep-mtime" // the writer sets the mtime back, as tag editors do
	inParts  = "parts"      // an upload through S3 is a multipart upload
	held     = "held"       // via has the file open that the step replaces or removes
)

// change is what a step does to files.
type change struct {
	do    func() error // to the store
	apply func()       // to the model
	// protected are the paths whose retention must refuse the change.
	protected []string
	// target is the path that gets up to adds more bytes, or for a removal, goes.
	target string
	adds   int
	// partial says that a refusal by a quota may leave some of the change done.
	partial bool
	// overQuota says that the quota must refuse the change.
	overQuota bool
}

// change makes a change, and has the door s.via look at its paths: before, which fills its
// caches, and afterwards.
func (w *world) change(s step, c change) error {
	paths := []string{s.path, s.to}
	if f := w.files[c.target]; f != nil {
		paths = append(paths, w.names(f)...)
	}
	paths = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(paths))), func(p string) bool { return p == "" })
	if err := errors.Join(w.mkdirAll(path.Dir(c.target)), look(w, s.via, paths...)); err != nil {
		return fmt.Errorf("before the step: %w", err)
	}
	stillOpen, err := hold(w, s, c.target)
	if err != nil {
		return err
	}
	charged := below(c.target, quotaDir) || w.files[c.target] != nil && w.files[c.target].charged
	if charged {
		w.charges += c.adds + 4096
	}
	switch err := w.actAs(s, c.do); {
	case s.byUser && !w.user.may(s.path, s.to):
		if err == nil {
			return violated("access", "the user has %+v, and was not refused", w.user)
		}
	case w.retained(c.protected...):
		if err == nil {
			return violated("retention", "a file under retention was changed")
		}
		if !isRetained(err) && (!charged || !isOverQuota(err)) {
			return fmt.Errorf("refused, but not because of retention: %w", err)
		}
	case err == nil && c.overQuota:
		return violated("quota", "%d bytes got into a quota of %d", c.adds, w.quota)
	case err == nil:
		c.apply()
	case !isOverQuota(err):
		return err
	case !charged || w.quota == 0 || w.charges <= w.quota:
		return violated("quota", "refused though no quota is reached: %v", err)
	case c.partial:
		if err := adopt(w, c.target); err != nil {
			return err
		}
	}
	return errors.Join(stillOpen(), look(w, s.via, paths...))
}

// hold opens a file through s.via if the step says so. The function that it returns checks
// that the file still has its content, whatever became of its name.
func hold(w *world, s step, p string) (check func() error, err error) {
	d, ok := w.doors[s.via].(opener)
	f := w.files[p]
	if s.how != held || !ok || f == nil || f.retained {
		return func() error { return nil }, nil
	}
	h, err := d.open(p)
	return func() error {
		size, err1 := h.size()
		data, err2 := h.readAt(0, len(f.data)+1)
		if err := errors.Join(err1, err2, h.Close()); err != nil || size != len(f.data) || !bytes.Equal(data, f.data) {
			return violated("open file", "the file that %s had open as %s has size %d and %s (%v)", s.via, p, size, difference(data, f.data), err)
		}
		return nil
	}, err
}

// adopt takes a file into the model as the store has it, after a write that failed half way.
func adopt(w *world, p string) error {
	data, err := restDoor{w}.read(p)
	if isMissing(err) && w.files[p] == nil {
		return nil
	}
	if w.files[p] == nil {
		w.put(p, &file{}) // with any attributes
	}
	w.write(p, data, false)
	return err
}

// write changes the model's file in place, or makes it.
func (w *world) write(p string, data []byte, sync bool) {
	if w.files[p] == nil {
		w.put(p, &file{attributes: defaultAttributes()})
	}
	w.files[p].data, w.files[p].unsynced, w.files[p].writer = data, !sync, unknownWriter
	w.files[p].keptBy = nil
}

// writeCopy adds a copied file to the model.
func (w *world) writeCopy(p string, data []byte, a attributes) {
	w.put(p, &file{attributes: a, data: data, unsynced: true})
}

// rewrite is write for a step that changes a file in place. One that changes nothing need not make a version.
func (w *world) rewrite(s step, data []byte, sync bool) {
	same := w.files[s.path] != nil && bytes.Equal(w.files[s.path].data, data)
	w.supersede(s.door, s.path, same)
	keeper := keeperAfter(w.doors[s.door], w.files[s.path])
	w.write(s.path, data, sync)
	w.files[s.path].keptBy = keeper
	if !same {
		w.files[s.path].writer = w.writerAt(s.door, s.path)
	}
}

// ordinary reports whether p is a file that may be renamed, cut and removed.
func (w *world) ordinary(p string) bool { return w.files[p] != nil && p != diskPath }

// put uploads a file. One that it replaces must be in the trash, unless that may have given way.
func put(w *world, s step) error {
	old, data := w.files[s.path], content(s.salt, s.size)
	if old == nil || len(old.data) == 0 || w.trashOff || w.ranShort || below(s.path, quotaDir) || below(s.path, versionsDir) {
		return putData(w, s, data)
	}
	before, err := w.stat(s.path)
	if err = cmp.Or(err, putData(w, s, data)); err != nil || w.files[s.path] == old { // refused
		return err
	}
	trash, err := client.Call[api.Trash](context.Background(), w.front.api, http.MethodGet, "/v1/admin/trash", api.TrashList{Volume: w.volumeName, Trees: true})
	if err == nil && !trash.More && !slices.ContainsFunc(trash.Entries, func(e api.TrashEntry) bool { return e.Ino == before.Ino }) {
		return violated("trash", "the file that an upload has replaced at %s is not in the trash", s.path)
	}
	return err
}

func putData(w *world, s step, data []byte) error {
	return w.change(s, change{
		do: func() error {
			if d, ok := w.doors[s.door].(s3Door); ok && s.how == inParts {
				return d.putInParts(s.path, data)
			}
			return w.doors[s.door].(putter).put(s.path, data)
		},
		apply: func() {
			w.supersede(s.door, s.path, false)
			w.put(s.path, &file{attributes: attributesAfterPut(s.door, w.files[s.path]), data: data, writer: w.writerAt(s.door, s.path)})
		},
		protected: []string{s.path}, target: s.path, adds: len(data),
	})
}

func create(w *world, s step) error {
	data := content(s.salt, s.size)
	return w.change(s, change{
		do:        func() error { return w.doors[s.door].(creator).create(s.path, data, s.how == synced) },
		apply:     func() { w.rewrite(s, data, s.how == synced) },
		protected: []string{s.path}, target: s.path, adds: s.size, partial: true,
	})
}

func patch(w *world, s step) error {
	f := w.files[s.path]
	if f == nil || s.path == diskPath && s.off+s.size > diskSize {
		return errSkip
	}
	data := content(s.salt, s.size)
	return w.change(s, change{
		do: func() error {
			before, err := w.stat(s.path)
			if err == nil {
				err = w.doors[s.door].(patcher).patch(s.path, s.off, data, s.how == synced)
			}
			if err != nil || s.how != keepTime {
				return err
			}
			return w.doors["mount1"].(*mount).at(s.path, func(local string) error { return os.Chtimes(local, before.Atime, before.Mtime) })
		},
		apply:     func() { w.rewrite(s, patched(f.data, s.off, data), s.how == synced && !f.unsynced) },
		protected: []string{s.path}, target: s.path, adds: s.size, partial: true,
	})
}

func truncate(w *world, s step) error {
	if !w.ordinary(s.path) {
		return errSkip
	}
	return w.change(s, change{
		do:        func() error { return w.doors[s.door].(truncater).truncate(s.path, s.size) },
		apply:     func() { w.rewrite(s, resized(w.files[s.path].data, s.size), false) },
		protected: []string{s.path}, target: s.path,
	})
}

func remove(w *world, s step) error {
	if !w.ordinary(s.path) {
		return errSkip
	}
	f := w.files[s.path]
	meta, err := w.stat(s.path)
	if err != nil {
		return err
	}
	return w.change(s, change{
		do: func() error { return doorOf(w, s).(remover).remove(s.path) },
		apply: func() {
			w.supersede(s.door, s.path, false)
			delete(w.files, s.path)
			limited := w.quota > 0 && below(s.path, quotaDir) // later deletions may push it out of the trash
			if !w.trashOff && !limited && len(w.names(f)) == 0 && !below(s.path, versionsDir) {
				w.trash[s.path] = trashed{meta.Ino, f}
			}
		},
		protected: []string{s.path}, target: s.path,
	})
}

func rename(w *world, s step) error {
	f := w.files[s.path]
	if !w.ordinary(s.path) || w.files[s.to] == f || below(s.to, versionsDir) && len(w.names(f)) > 1 {
		return errSkip
	}
	entersQuota := w.quota > 0 && below(s.to, quotaDir) && w.files[s.to] == nil && !f.charged && len(w.names(f)) == 1
	return w.change(s, change{
		do: func() error { return doorOf(w, s).(renamer).rename(s.path, s.to) },
		apply: func() {
			w.supersede(s.door, s.path, false)
			w.supersede(s.door, s.to, false)
			if w.versioned(s.to) && !isMount(s.door) {
				f.writer = requestWriter
			}
			delete(w.files, s.path)
			w.put(s.to, f)
		},
		protected: []string{s.path, s.to}, target: s.to, adds: len(f.data),
		overQuota: entersQuota && len(f.data)-bytes.Count(f.data, []byte{0}) > w.quota, // zeros may be holes
	})
}

// link leaves out versionsDir: the model does not know versions that change through another name.
func link(w *world, s step) error {
	f := w.files[s.path]
	if !w.ordinary(s.path) || w.files[s.to] != nil || below(s.path, versionsDir) || below(s.to, versionsDir) {
		return errSkip
	}
	return w.change(s, change{
		do:        func() error { return w.doors[s.door].(linker).link(s.path, s.to) },
		apply:     func() { w.put(s.to, f) },
		protected: []string{s.path}, target: s.to, adds: len(f.data),
	})
}

func copyFile(w *world, s step) error {
	f := w.files[s.path]
	if f == nil || w.files[s.to] != nil {
		return errSkip
	}
	return w.change(s, change{
		do:     func() error { return doorOf(w, s).(copier).copy(s.path, s.to) },
		apply:  func() { w.writeCopy(s.to, f.data, attributesOfCopy(s.door, f)) },
		target: s.to, adds: len(f.data), partial: true,
	})
}

// changeDir makes the directory s.to from s.path, with the files and policies of from.
func changeDir(w *world, s step, do func() error, from tree, keep bool) error {
	sources := append(w.under(s.path), w.symlinksUnder(s.path)...)
	if s.path == "" || s.to == "" || len(sources) == 0 || len(w.under(s.to)) > 0 {
		return errSkip
	}
	if err := removeTree(w, s.to); err != nil {
		return err
	}
	maps.DeleteFunc(w.policies, func(p, _ string) bool { return below(p, s.to) })
	maps.DeleteFunc(w.symlinks, func(p, _ string) bool { return below(p, s.to) })
	paths := slices.Clone(sources)
	for _, p := range sources {
		paths = append(paths, s.to+strings.TrimPrefix(p, s.path))
	}
	if err := look(w, s.via, paths...); err != nil {
		return fmt.Errorf("before the step: %w", err)
	}
	switch err := do(); {
	case !keep && w.retained(sources...):
		if !isRetained(err) {
			return violated("retention", "the directory of a retained file must keep its path: %v", err)
		}
		return look(w, s.via, paths...)
	case err != nil:
		return err
	}
	for i, p := range sources {
		if to := paths[len(sources)+i]; isSymlink(p) {
			w.symlinks[to] = from.symlinks[p]
		} else {
			w.put(to, from.files[p])
		}
		if !keep {
			delete(w.symlinks, p)
			delete(w.files, p)
		}
	}
	if own := from.policies[s.path]; own != "" {
		w.policies[s.to] = own
	}
	if !keep {
		delete(w.policies, s.path)
	}
	return look(w, s.via, paths...)
}

func renameDir(w *world, s step) error {
	return changeDir(w, s, func() error { return doorOf(w, s).(renamer).rename(s.path, s.to) }, w.tree, false)
}

func cloneDir(w *world, s step) error {
	return changeDir(w, s, func() error { return restDoor{w}.copy(s.path, s.to) }, w.clone(), true)
}

func createDisk(w *world, _ step) error {
	if w.files[diskPath] != nil {
		return errSkip
	}
	w.put(diskPath, &file{attributes: attributes{mode: 0o600}, data: make([]byte, diskSize), unsynced: true})
	return post(w.front, "/v1/admin/devices", api.DeviceChange{Volume: w.volumeName, Name: path.Base(diskPath), Size: diskSize})
}

// look compares what a door shows at some paths with the model. Without a door it does nothing.
func look(w *world, via string, paths ...string) error {
	for _, p := range paths {
		var err error
		switch d := w.doors[via]; {
		case d == nil || !d.reaches(p):
		case isSymlink(p):
			err = compareSymlink(d, via, "", p, w.tree)
		default:
			err = compare(d, via, p, w.files[p])
		}
		if err != nil {
			return err
		}
		if via != "" && below(p, versionsDir) {
			if _, err := checkVersions(w, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// compare reads a path that must have the content and attributes of want, or if that is nil, be missing.
func compare(d door, via, p string, want *file) error {
	data, err := d.read(p)
	switch {
	case errors.As(err, new(*violation)):
		return err
	case want == nil && isMissing(err):
		return nil
	case want == nil && err == nil:
		return violated("name", "%s shows %s, which should not exist", via, p)
	case isMissing(err):
		return violated("name", "%s does not find %s: %v", via, p, err)
	case err != nil:
		return violated("unreadable", "%s cannot read %s: %v", via, p, err)
	case !bytes.Equal(data, want.data):
		return violated("content", "through %s, %s has %s", via, p, difference(data, want.data))
	}
	return compareAttributes(d, via, p, want.attributes)
}

func difference(got, want []byte) string {
	same := 0
	for same < min(len(got), len(want)) && got[same] == want[same] {
		same++
	}
	return fmt.Sprintf("%d bytes, want %d; the first %d are right", len(got), len(want), same)
}

// readAll lists and reads everything through s.door, or without one through REST: files,
// snapshots, and through S3 the versions.
func readAll(w *world, s step) error {
	via := cmp.Or(s.door, "rest")
	if err := compareListings(w.doors[via], via, w.tree); err != nil {
		return err
	}
	if err := errors.Join(look(w, via, slices.Concat(sorted(w.files), sorted(w.symlinks), sorted(w.versions))...), look(w, "nbd", diskPath)); err != nil {
		return err
	}
	for _, name := range sorted(w.snapshots) {
		if root := snapshotsDir + name; w.doors[via].reaches(root) {
			if err := compareTree(w.doors[via], via, root, w.snapshots[name]); err != nil {
				return err
			}
		}
	}
	return nil
}

// compareListings checks that a door lists the names of a tree, and no others.
func compareListings(d door, via string, t tree) error {
	for _, dir := range topDirs {
		want := t.under(dir)
		for _, link := range t.symlinksUnder(dir) {
			if can[linkReader](d) || can[davDoor](d) && t.files[t.resolve(link)] != nil {
				want = append(want, link)
			}
		}
		slices.Sort(want)
		got, err := d.(lister).list(dir)
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			return violated("name", "%s lists %v in %s, want %v (%v)", via, got, dir, want, err)
		}
	}
	return nil
}

// compareTree reads the files and links of a tree that a door shows below root.
func compareTree(d door, via, root string, t tree) error {
	for _, p := range sorted(t.files) {
		if err := compare(d, via, root+p, t.files[p]); err != nil {
			return err
		}
	}
	for _, p := range sorted(t.symlinks) {
		if err := compareSymlink(d, via, root, p, t); err != nil {
			return err
		}
	}
	return nil
}
