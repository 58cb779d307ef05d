//go:build linux

package model

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// awaitStatus returns the first status that has counted the copies and satisfies wanted.
func awaitStatus(w *world, what string, wanted func(api.Status) bool) (status api.Status) {
	w.await(what, func() (err error) {
		if status, err = get[api.Status](w, "/v1/status", api.Empty{}); err != nil {
			return err
		}
		if r := status.Redundancy; r.State == api.RedundancyCounting || r.Stale || !wanted(status) {
			return fmt.Errorf("problems %q, redundancy %+v, backlog %+v", status.Problems, r, status.Backlog)
		}
		return nil
	})
	return status
}

func explain(w *world, p string) (api.Explain, error) {
	return get[api.Explain](w, "/v1/admin/explain", api.PathReq{Volume: w.volumeName, Path: p})
}

func chunksOf(file api.Explain) (ids []string) {
	for _, e := range file.Extents {
		ids = append(ids, e.Chunk)
	}
	return ids
}

// complete waits until the status says that all copies are written. Then every file must have
// the copies of the policy at each of its names, on the disks themselves. It polls, because after
// quiesce it would miss a status that says so too early (D16).
func complete(w *world, _ step) error {
	if err := errors.Join(syncAll(w), flush(w, step{})); err != nil {
		return err
	}
	status := awaitStatus(w, "the status says complete", func(s api.Status) bool {
		return s.Redundancy.State == api.RedundancyFull && s.Backlog.Segments == 0
	})
	return w.inEachVolume(func() error { return errors.Join(checkPromise(w, status.Survival), checkCopies(w)) })
}

// checkCopies looks for the copies of the current volume's files on the disks.
func checkCopies(w *world) error {
	blobs := map[string]string{}
	for _, p := range sorted(w.files) {
		file, err := explain(w, p)
		if err != nil {
			return err
		}
		want := strength(w.copiesAt(p))
		for _, segment := range file.Segments {
			has := strengthOnDisks(w, segment, blobs)
			if slices.ContainsFunc(sorted(want), func(tier string) bool { return has[tier] < want[tier] }) {
				return violated("copies", "the status says complete, and %s has the policy %s, but its segment %s is lost with %v disks; explain says %+v",
					p, w.copiesAt(p), segment.ID, has, segment.Copies)
			}
		}
	}
	return nil
}

// awaitHealth waits until the status has no complaint. Then the copies must be on the disks, and read back.
func awaitHealth(w *world) error {
	if err := complete(w, step{}); err != nil {
		return err
	}
	awaitStatus(w, "the store is healthy", func(s api.Status) bool {
		// The disks of a small store count as nearly full even when empty, and a clone is reported for ten minutes.
		return s.Health == api.HealthOK || len(s.Problems) > 0 && !slices.ContainsFunc(s.Problems, func(p string) bool {
			for dir, policy := range w.policies {
				place := dir + " in volume "
				if dir == "/" {
					place = "volume "
				}
				if policy == "hot:1" && strings.Contains(p, place) && strings.Contains(p, "keeps one copy") {
					return false // a cluster rightly warns of the story's own policy
				}
			}
			if w.ranShort && strings.HasPrefix(p, "space ran short, so the oldest files in the trash") {
				return false
			}
			return (w.kind != small || !strings.Contains(p, "is nearly full")) && !strings.HasPrefix(p, "a clone of node")
		})
	})
	return readBack(w)
}

// checkPromise wants the status not to say that any disk or node may fail while a policy keeps
// one lasting copy, even if no file has that policy yet.
func checkPromise(w *world, s *api.Survival) error {
	for _, dir := range sorted(w.policies) {
		drives := 0
		for _, n := range strength(w.policies[dir]) {
			drives += n
		}
		if drives < 2 && s != nil && (s.AnyDisk || s.AnyNode) {
			return violated("survival", "%s has the policy %s, and the status says %+v", dir, w.policies[dir], *s)
		}
	}
	return nil
}

// strengthOnDisks is as strength, of the parts of a segment that the disks really have. blobs caches blobsOn by drive.
func strengthOnDisks(w *world, segment api.ExplainSegment, blobs map[string]string) map[string]int {
	has := map[string]int{}
	for _, c := range segment.Copies {
		found := 0
		for _, name := range slices.Compact(slices.Sorted(slices.Values(c.Drives))) {
			if name != "" && !strings.Contains(blobs[name], segment.ID) {
				blobs[name] = blobsOn(w.diskOf(name)) // it may be newer than the last look
			}
			if strings.Contains(blobs[name], segment.ID) {
				found++
			}
		}
		_, needed := parseLayout(c.Layout)
		has[c.Tier] = max(has[c.Tier], found-needed+1)
	}
	return has
}

// blobsOn is the names of all files of segments on a disk, as one text.
func blobsOn(disk string) string {
	var names strings.Builder
	_ = filepath.WalkDir(disk+"/", func(p string, _ fs.DirEntry, _ error) error { // files come and go meanwhile
		if !strings.Contains(p, "/meta/") {
			fmt.Fprintln(&names, filepath.Base(p))
		}
		return nil
	})
	return names.String()
}

// loss is something of a single machine that can be destroyed.
type loss struct {
	drives  []drive
	dataDir bool
}

// name is that of a drive, "data" for the data directory, or "machine" for it with drives.
func (l loss) name() string {
	switch {
	case l.dataDir && len(l.drives) > 0:
		return "machine"
	case l.dataDir:
		return "data"
	}
	return strings.Join(driveNames(l.drives), "+")
}

// survivable are the losses that the status says a single machine would survive now, by its
// list of failures or by its count of copies.
func survivable(w *world) (losses []loss) {
	status := awaitStatus(w, "the status has counted", func(s api.Status) bool { return s.Survival == nil || s.Survival.Known })
	for _, d := range w.front.drives {
		if !slices.ContainsFunc(status.Redundancy.Failures, func(f api.Failure) bool { return slices.Contains(f.Drives, d.name) }) {
			losses = append(losses, loss{drives: []drive{d}})
		}
	}
	if status.Survival == nil {
		return losses
	}
	for _, f := range status.Survival.Failures {
		if f.Survives {
			drives := slices.DeleteFunc(slices.Clone(w.front.drives), func(d drive) bool { return !slices.Contains(f.Drives, d.name) })
			losses = append(losses, loss{drives, f.LosesDataDir})
		}
	}
	return losses
}

// expendableNodes are the nodes that the status or the cluster's check says may be lost now.
func expendableNodes(w *world) ([]*machine, error) {
	status := awaitStatus(w, "the status has counted", func(s api.Status) bool { return s.Survival == nil || s.Survival.Known })
	check, err := get[api.ClusterCheck](w, "/v1/cluster/check", api.Empty{})
	expendable := map[string]bool{}
	for _, l := range check.Losses {
		expendable[l.Name] = l.Kind == api.LossNode && !l.CausesOutage && l.Unreadable.Segments == 0
	}
	if status.Survival != nil {
		for _, f := range status.Survival.Failures {
			expendable[f.Name] = expendable[f.Name] || f.Kind == api.LossNode && f.Survives && !f.CausesOutage
		}
	}
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return !expendable[m.member] }), err
}
