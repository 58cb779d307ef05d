//go:build linux

package model

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// giveUp is the variant of a disaster in which the operator removes the dead drives with --lose before restoring the files.
const giveUp = "lose"

// wreck destroys the drives s.name, or in a cluster node s.n, whatever the status says. See restore for what follows.
func wreck(w *world, s step) error {
	m, dead := w.node(s), w.drivesNamed(s.name)
	if w.kind == cluster {
		dead = m.drives
	}
	if len(dead) == 0 {
		return errSkip
	}
	expected, err := prepareLoss(w, dead)
	if err != nil {
		return err
	}
	if w.kind == cluster {
		err = loseNode(w, m)
	} else {
		m.stop(syscall.SIGKILL)
		err = errors.Join(loseDrives(w, dead), start(w, m))
	}
	if err != nil {
		return err
	}
	return restore(w, s, expected, s.how == giveUp)
}

// loseDrives wipes drives of a stopped single server. A copy of one stays for returnOldDisk.
func loseDrives(w *world, dead []drive) (err error) {
	for _, d := range dead {
		if !d.bucket {
			w.oldDisk = &drive{tier: d.tier, disk: w.shelf("old")}
			err = errors.Join(err, copyDisk(d.disk, w.oldDisk.disk))
		}
		delete(w.images, d.disk)
		err = errors.Join(err, wipe(d.disk))
	}
	return err
}

// damage is what the loss of some drives does to the files.
type damage struct {
	drives []drive
	chunks map[string][]string // ids of the chunks that are lost, by the paths of withSnapshots that need any
	// lingering are paths in chunks of which a drill finds an old copy, which reads must use until it is deleted.
	lingering map[string]bool
	// partial are paths in chunks whose lost segments all keep a data shard. The bytes in that shard can still be read.
	partial map[string]bool
	// strays are paths in chunks with a lost segment of which a surviving disk has a part that the record does not list.
	// A drill ignores that part, but the server adopts it at some time after the loss.
	strays map[string]bool
}

// prepareLoss brings the store to rest, so that no data moves before the drives are destroyed, and works out
// the damage from the files on the other disks. A drill and 'drive only' must predict the same.
func prepareLoss(w *world, dead []drive) (damage, error) {
	d := damage{drives: dead, chunks: map[string][]string{}, lingering: map[string]bool{}, partial: map[string]bool{}, strays: map[string]bool{}}
	if err := errors.Join(complete(w, step{}), post(w.front, "/v1/admin/gc", api.GC{})); err != nil {
		return d, err
	}
	if err := errors.Join(quiesce(w), complete(w, step{})); err != nil || len(dead) == 0 {
		return d, err
	}
	blobs := map[string]string{}
	for p := range w.files {
		file, err := explain(w, p)
		if err != nil {
			return d, err
		}
		d.partial[p] = true
		for _, segment := range file.Segments {
			if spare(w, segment, dead, blobs) < 0 {
				d.partial[p] = d.partial[p] && keepsDataShard(segment, dead)
				d.strays[p] = d.strays[p] || hasStray(w, segment, dead)
				for _, e := range file.Extents {
					if e.Segment == segment.ID {
						d.chunks[p] = append(d.chunks[p], e.Chunk)
					}
				}
			}
		}
	}
	return d, d.checkPredictions(w)
}

// hasStray reports whether a disk other than the dead ones has a part of a segment that its record does not list.
func hasStray(w *world, segment api.ExplainSegment, dead []drive) bool {
	return slices.ContainsFunc(except(driveNames(w.drives()), driveNames(dead)...), func(name string) bool {
		recorded := slices.ContainsFunc(segment.Copies, func(c api.ExplainCopy) bool { return slices.Contains(c.Drives, name) })
		return !recorded && strings.Contains(blobsOn(w.diskOf(name)), segment.ID)
	})
}

func keepsDataShard(segment api.ExplainSegment, dead []drive) bool {
	return slices.ContainsFunc(segment.Copies, func(c api.ExplainCopy) bool {
		_, k := parseLayout(c.Layout)
		return k > 1 && len(except(c.Drives[:k], append(driveNames(dead), "")...)) > 0
	})
}

// spare is how many disks besides the dead ones a segment can lose; -1 if it cannot be read. For blobs, see strengthOnDisks.
func spare(w *world, segment api.ExplainSegment, dead []drive, blobs map[string]string) int {
	segment.Copies = slices.Clone(segment.Copies)
	for i, c := range segment.Copies {
		segment.Copies[i].Drives = except(c.Drives, driveNames(dead)...)
	}
	n := -1
	for _, disks := range strengthOnDisks(w, segment, blobs) {
		n += disks
	}
	return n
}

func (d damage) checkPredictions(w *world) error {
	drilled, err := drill(w, d.drives)
	if err != nil {
		return err
	}
	for p, f := range w.files {
		// A drill reports a file under one of its names.
		i := slices.IndexFunc(drilled, func(lost api.DrillFile) bool { return slices.Contains(w.names(f), lost.Path) })
		if lost, named := d.chunks[p] != nil, i >= 0; named != lost {
			return violated("lost", "is %s lost with %v? The disks say %v, and the drill says %v", p, driveNames(d.drives), lost, named)
		}
		d.lingering[p] = i >= 0 && strings.Contains(drilled[i].Detail, "old copy")
	}
	if len(d.drives) > 1 {
		return nil
	}
	only, err := get[api.LostFiles](w, "/v1/admin/drives/only", api.DriveOnlyReq{Name: d.drives[0].name, Limit: 1000})
	if err != nil {
		return err
	}
	return d.checkList(w, "'drive only'", w.inPrimary(only))
}

// checkList wants a list to name the damaged files of the volume, and no others.
func (d damage) checkList(w *world, source string, list api.LostFiles) error {
	for _, p := range sorted(w.files) {
		named := slices.ContainsFunc(list.Files, func(f api.LostFile) bool { return f.Path == p && !f.Trashed })
		if lost := d.chunks[p] != nil; named != lost {
			return violated("lost", "is %s lost with %v? The disks say %v, and %s says %v", p, driveNames(d.drives), lost, source, named)
		}
	}
	return nil
}

// addSnapshots adds the files of snapshots that a list names. All their chunks count as lost.
func (d damage) addSnapshots(w *world, list api.LostFiles) {
	files := w.withSnapshots()
	for _, lost := range list.Files {
		if f := files[lost.Path]; f != nil && lost.Snapshot != "" {
			d.chunks[lost.Path] = f.chunks
		}
	}
}

// checkReads wants the damaged files to fail through the door via, if there is one, and all others to be intact.
// mayReturn says that the server takes the loss for an outage.
func (d damage) checkReads(w *world, via string, mayReturn bool) error {
	files := w.withSnapshots()
	for _, p := range sorted(files) {
		if d.chunks[p] == nil || d.lingering[p] {
			if err := compare(restDoor{w}, "rest", p, files[p]); err != nil {
				return err
			}
		} else if door := w.doors[via]; door != nil && door.reaches(p) {
			// A client, or a node that has not restarted, may have the file in its cache, and one in a snapshot may linger.
			mayRead := isMount(via) || w.kind == cluster || w.files[p] == nil || d.partial[p] || d.strays[p]
			read := door.read
			if mayReturn {
				read = func(p string) ([]byte, error) { return readInOutage(w, door, p, files[p].data) }
			}
			data, err := read(p)
			if _, ok := errors.AsType[*violation](err); ok {
				return err
			}
			if isMissing(err) || err == nil && (!mayRead || !bytes.Equal(data, files[p].data)) {
				return violated("lost", "%s is lost with %v, but %s reads %s (%v)", p, driveNames(d.drives), via, difference(data, files[p].data), err)
			}
		}
	}
	return nil
}

// readInOutage reads a file of which some part may be unreachable. A download that has begun cannot answer 503 any more, and
// waits for read.outage_wait. So a file whose start can be read is read in ranges, each of which must come or fail at once.
func readInOutage(w *world, door door, p string, want []byte) (data []byte, _ error) {
	const firstRead = 32 << 10 // the least that a door reads before it answers
	for len(data) < len(want) {
		part, err := restDoor{w}.readRange(p, len(data), firstRead)
		switch {
		case err != nil && data == nil:
			return door.read(p)
		case err != nil:
			return data, err
		}
		if data = append(data, part...); len(part) == 0 || !bytes.HasPrefix(want, data) {
			return nil, violated("lost", "the ranges of the lost file %s read %s", p, difference(data, want))
		}
	}
	return data, nil
}

// drill returns the files that a drill would lose with some drives.
func drill(w *world, without []drive) (lost []api.DrillFile, err error) {
	req := api.Drill{DrillLoss: api.DrillLoss{Failed: driveNames(without), OnlyNamed: true}, ReadAll: true}
	err = client.Follow(context.Background(), w.front.api, http.MethodPost, "/v1/admin/drill", req, func(e api.DrillEvent) error {
		if e.File != nil && !e.File.Trashed && e.File.Volume == w.primary {
			lost = append(lost, *e.File)
		}
		switch {
		case e.Error != "":
			return streamError(e.Error)
		case e.Result != nil && e.Result.Fault != "":
			return violated("lost", "the drill finds a fault: %s", e.Result.Fault)
		}
		return nil
	})
	return lost, err
}
