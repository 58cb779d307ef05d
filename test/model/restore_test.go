//go:build linux

package model

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// inboxDir takes the files that a step writes for its own checks. It has the policy of the root, and exists only during the step.
const inboxDir = "/inbox"

// canStore reports whether a door can write a whole file durably.
func canStore(d door) bool { return can[putter](d) || can[creator](d) }

// store writes a whole file durably, without the model.
func store(w *world, door, p string, data []byte) error {
	if err := w.mkdirAll(path.Dir(p)); err != nil {
		return err
	}
	if d, ok := w.doors[door].(putter); ok {
		return d.put(p, data)
	}
	return w.doors[door].(creator).create(p, data, true)
}

// checkStored reads a file that was acknowledged from the drives.
func checkStored(w *world, p string, data []byte) error {
	if err := dropCaches(w); err != nil {
		return err
	}
	if err := compare(restDoor{w}, "rest", p, &file{data: data}); err != nil {
		return violated("acknowledged", "the write was acknowledged, but %v", err)
	}
	return nil
}

func removeTree(w *world, dir string) error {
	if _, err := (restDoor{w}).do(http.MethodDelete, dir, url.Values{"recursive": {"true"}}, nil); !isMissing(err) {
		return err
	}
	return nil
}

func lostFiles(w *world) (api.LostFiles, error) {
	list, err := get[api.LostFiles](w, "/v1/admin/lost", api.LostReq{Limit: 1000})
	return w.inPrimary(list), err
}

// restore is the day after a disaster. The store must name just the expected files as lost. It gets new
// disks or nodes, and the lost content from a backup through s.door, and must end healthy.
// With lose, the dead drives are given up first; otherwise they must be removable afterwards without force.
func restore(w *world, s step, expected damage, lose bool) error {
	awaitStatus(w, "the dead drives, and no others, are missing", func(s api.Status) bool {
		return !slices.ContainsFunc(s.Drives, func(d api.Drive) bool {
			return slices.Contains(driveNames(expected.drives), d.Name) == (d.State == "online")
		})
	})
	lost, err := lostFiles(w)
	if err != nil {
		return err
	}
	// Copies that no record names may have been adopted. checkReads demands the files that the store so claims to have.
	maps.DeleteFunc(expected.chunks, func(p string, _ []string) bool {
		mayBeAdopted := s.op == "recover" || expected.strays[p]
		return mayBeAdopted && !slices.ContainsFunc(lost.Files, func(f api.LostFile) bool { return f.Path == p && !f.Trashed })
	})
	if err := expected.checkList(w, "the list of lost files", lost); err != nil {
		return err
	}
	expected.addSnapshots(w, lost)
	if w.kind == cluster {
		err = regrow(w)
	} else {
		err = replaceDrives(w, expected.drives)
	}
	if err == nil {
		err = dropDamagedVolumes(w)
	}
	if err == nil && lose {
		err = forgetLost(w, true)
	}
	if err != nil {
		return err
	}
	mayReturn := w.kind == cluster && !lose // the dead nodes, until they are removed
	if mayReturn && s.via != "" && isMount(s.via) {
		s.via = "rest" // a mount waits for read.outage_wait
	}
	if err := expected.checkReads(w, s.via, mayReturn); err != nil {
		return err
	}
	if err := writeAgain(w, s.door, expected); err != nil {
		return err
	}
	// A file that was replaced while a door had it open goes only when the door closes it.
	w.await("no lost file is left", func() error { return discardLost(w) })
	if err := forgetLost(w, false); err != nil {
		return err
	}
	return awaitHealth(w)
}

// writeAgain writes each lost content once, under a new name. That must heal every file, in snapshots too, whose
// lost chunks are among the new ones. A file that was written in pieces has other chunks: it is overwritten.
func writeAgain(w *world, door string, d damage) error {
	files := w.withSnapshots()
	written := map[string]bool{} // by content
	var chunks []string
	for i, p := range sorted(d.chunks) {
		data, name := files[p].data, fmt.Sprint(inboxDir, "/", i)
		if written[string(data)] {
			continue
		}
		written[string(data)] = true
		if err := store(w, door, name, data); err != nil {
			return err
		}
		file, err := explain(w, name)
		if err := errors.Join(checkStored(w, name, data), err); err != nil {
			return err
		}
		chunks = append(chunks, chunksOf(file)...)
	}
	if err := errors.Join(removeTree(w, inboxDir), dropCaches(w)); err != nil {
		return err
	}
	lost, err := lostFiles(w)
	if err != nil {
		return err
	}
	for _, p := range sorted(d.chunks) {
		if len(except(d.chunks[p], chunks...)) > 0 {
			if err := replaceLost(w, p); err != nil {
				return err
			}
			continue
		}
		listed := slices.ContainsFunc(lost.Files, func(f api.LostFile) bool { return f.Path == p && !f.Trashed })
		if err := compare(restDoor{w}, "rest", p, files[p]); err != nil || listed {
			return violated("heal", "all lost chunks of %s were written again; listed as lost: %v; read: %v", p, listed, err)
		}
	}
	return nil
}

// replaceLost overwrites a damaged file of the volume with its content, after lifting the rules that forbid that.
func replaceLost(w *world, p string) error {
	f := w.files[p]
	switch {
	case f == nil: // it is in a snapshot
		return nil
	case p == diskPath:
		return restDoor{w}.patch(p, 0, f.data, true)
	case f.retained:
		if err := setRetention(w, step{path: p, how: "none"}); err != nil {
			return err
		}
	}
	if f.charged {
		if err := setQuota(w, step{}); err != nil {
			return err
		}
	}
	return putData(w, step{door: "rest", path: p}, f.data)
}

// discardLost deletes what is still damaged and cannot be overwritten: snapshots, old versions and the trash. It fails if there was any.
func discardLost(w *world) error {
	lost, err := lostFiles(w)
	snapshots := map[string]bool{}
	for _, f := range lost.Files {
		switch {
		case f.Snapshot != "":
			snapshots[f.Snapshot] = true
		case f.Trashed:
		case below(f.Path, versionsDir) && w.files[f.Path] == nil:
			err = errors.Join(err, deleteNoncurrent(w))
		case below(f.Path, lostAndFound):
			err = errors.Join(err, removeTree(w, lostAndFound))
		}
	}
	for name := range snapshots {
		delete(w.snapshots, name)
		err = errors.Join(err, post(w.front, "/v1/admin/snapshots/delete", api.SnapshotReq{Volume: w.volumeName, Name: name}))
	}
	if len(lost.Files) > 0 {
		err = errors.Join(err, emptyTrash(w, step{}), fmt.Errorf("lost: %+v", lost.Files))
	}
	return errors.Join(err, post(w.front, "/v1/admin/gc", api.GC{})) // which otherwise runs within a minute
}

// forgetLost removes the nodes and drives that the story no longer has. With lose, it gives up their data.
func forgetLost(w *world, lose bool) error {
	if w.kind == bucket {
		return nil
	}
	w.await("the lost nodes and drives are removed", func() error {
		if w.kind == cluster {
			if err := removeLostNodes(w, lose); err != nil {
				return err
			}
		}
		list, err := get[api.Drives](w, "/v1/admin/drives", api.Empty{})
		for _, d := range list.Drives {
			switch {
			case len(w.drivesNamed(d.Name)) > 0:
			case d.State == "online": // a recovery has added it for a policy that had no drive left
				err = errors.Join(err, post(w.front, "/v1/admin/drives/evacuate", api.Named{Name: d.Name}), errors.New(d.Name+" is in use"))
			case lose: // the drive may stay for the rebuild of its other segments, which the answer reports
				if failed := post(w.front, "/v1/admin/drives/remove", api.DriveRemove{Name: d.Name, AcceptLoss: true}); !says(failed, "it is retired") {
					err = errors.Join(err, failed)
				}
			default:
				err = errors.Join(err, post(w.front, "/v1/admin/drives/remove", api.DriveRemove{Name: d.Name}), fmt.Errorf("%s is %s: %s", d.Name, d.State, d.Note))
			}
		}
		return err
	})
	if w.furtherGroup != 0 && !lose { // see setVoters
		awaitVoters(w)
	}
	return nil
}
