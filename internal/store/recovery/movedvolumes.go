package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
)

// keepMovedVolumes copies into s the volumes of r.present that were moved into this metadata group after the restored
// state. Their former group has deleted them, so going back here would destroy files that existed at that time (D32).
// Call it before carry, which then treats them like all others.
func (r *rebuild) keepMovedVolumes(ctx context.Context, s *staged) error {
	present, err := r.present.meta.Volumes(ctx)
	if err != nil {
		return err
	}
	restored, err := s.meta.Volumes(ctx)
	if err != nil {
		return err
	}
	c := meta.Carry{From: r.present.view, To: s.meta}
	for _, v := range present {
		fenceSetting, replicaSetting := fmt.Sprintf("%s.%d", volumes.FenceSetting, v.ID), fmt.Sprint("replica/", v.ID)
		fence, err := volumes.ReadFence(ctx, r.present.meta, fenceSetting)
		if err != nil {
			return err
		}
		isArriving, err := hasSetting(ctx, r.present.meta, replicaSetting)
		if err != nil {
			return err
		}
		wasArriving, err := hasSetting(ctx, s.meta, replicaSetting)
		if err != nil {
			return err
		}
		wasHere := !wasArriving && slices.ContainsFunc(restored, func(o meta.Volume) bool { return o.ID == v.ID })
		wasMoved := fence != 0
		if !wasMoved || v.Deleting || isArriving || wasHere { // the source of a move still has one that is arriving
			continue
		}
		name, err := c.WholeVolume(ctx, v.ID)
		if err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "keep volume "+v.Name)
		}
		for _, setting := range []string{fenceSetting, replicaSetting, fmt.Sprint("schedule/", v.ID)} {
			if err := copySetting(ctx, r.present.meta, s.meta, setting); err != nil {
				return err
			}
		}
		s.Warnings = append(s.Warnings, fmt.Sprintf("volume %s was moved into this group later, and keeps its present files", name))
	}
	return nil
}

// copySetting also deletes a setting that from lacks.
func copySetting(ctx context.Context, from, to *meta.Store, name string) error {
	value, err := from.Setting(ctx, name)
	if errors.Is(err, fsapi.NotExist) {
		return to.DeleteSetting(ctx, name)
	}
	if err != nil {
		return err
	}
	return to.PutSetting(ctx, name, value)
}

func hasSetting(ctx context.Context, m *meta.Store, name string) (bool, error) {
	_, err := m.Setting(ctx, name)
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	return err == nil, err
}
