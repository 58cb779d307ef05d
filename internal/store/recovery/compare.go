package recovery

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rescuer copies a file into the staged metadata, and returns the name of its volume there; "" if it has not.
type rescuer func(meta.Volume, *meta.RemainingFile) (volume string)

// compare adds to the plan the files, snapshots and volumes of present that s lacks. It first offers each file to rescue, unless that
// is nil.
func (r *rebuild) compare(ctx context.Context, s *staged, present *state, rescue rescuer) error {
	loss, err := meta.RetainedLostByRestore(ctx, present.engine, s.engine)
	if s.RetainedLost, s.Retained = s.RetainedLost+loss.Count, append(s.Retained, loss.Names...); err != nil {
		s.Note = uncomparedNote(err)
	}
	err = meta.Carry{From: present.view, To: s.meta}.ChangedFiles(ctx, func(v meta.Volume, f *meta.RemainingFile) error {
		if rescue != nil {
			if volume := rescue(v, f); volume != "" {
				s.Rescued.add(pathOf(f), r.volumeName(volume))
				return nil
			}
		}
		s.Dropped.add(pathOf(f), r.volumeName(v.Name))
		return nil
	})
	if err == nil {
		err = r.compareVolumes(ctx, s, present.meta)
	}
	if errors.Is(err, fsapi.Corrupt) { // damage is a usual reason for a restore, and must not prevent it
		s.Warnings = append(s.Warnings, "the list of later files is incomplete: "+err.Error())
		return nil
	}
	return err
}

func (r *rebuild) compareVolumes(ctx context.Context, s *staged, present *meta.Store) error {
	restored, err := volumeNames(ctx, s.meta)
	if err != nil {
		return err
	}
	volumes, err := present.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if v.Deleting {
			continue
		}
		var kept []meta.Snapshot
		if restored[v.ID] == "" {
			s.DroppedVolumes.addName(fmt.Sprintf("%q", r.volumeName(v.Name)))
		} else if kept, err = s.meta.Snapshots(ctx, v.ID); err != nil {
			return err
		}
		snapshots, err := present.Snapshots(ctx, v.ID)
		if err != nil {
			return err
		}
		for _, snap := range snapshots {
			// Two histories may give one id to different snapshots.
			same := func(o meta.Snapshot) bool { return o.ID == snap.ID && o.Created.Equal(snap.Created) && !o.Deleting }
			if !snap.Deleting && !slices.ContainsFunc(kept, same) {
				s.DroppedSnapshots.add(snap.Name, r.volumeName(v.Name))
			}
		}
		if restored[v.ID] == "" {
			continue
		}
		entries := entryComparison{present: present, staged: s, volume: v.ID, name: r.volumeName(v.Name)}
		if err := entries.run(ctx); err != nil { // damage must not prevent the restore
			s.Warnings = append(s.Warnings, fmt.Sprintf("the list of later directories and trash in volume %s is incomplete: %v", entries.name, err))
		}
	}
	return ctx.Err()
}

// volumeNames leaves out the volumes that are being deleted.
func volumeNames(ctx context.Context, m *meta.Store) (map[fsapi.VolumeID]string, error) {
	names := map[fsapi.VolumeID]string{}
	volumes, err := m.Volumes(ctx)
	for _, v := range volumes {
		if !v.Deleting {
			names[v.ID] = v.Name
		}
	}
	return names, err
}

func pathOf(f *meta.RemainingFile) string { return path.Join("/", path.Join(f.Dirs...), f.Name) }

// noteUncompared adds to the plan that the metadata which it replaces cannot be read.
func (s *staged) noteUncompared(why error) {
	s.Note, s.uncompared = uncomparedNote(why), true
	s.Warnings = append(s.Warnings, "users, tokens and keys may go back too: if you revoked anybody's access after that time, do so again")
}

func uncomparedNote(why error) string {
	return "files under retention may be missing: the newest metadata cannot be read to compare them: " + why.Error()
}
