package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
)

// A rollback does not take back which metadata group has a volume, or which site may write to it.

// The packages below cluster own these settings. The number of a volume or group follows each prefix.
const (
	routePrefix      = "volume.elsewhere."
	movingPrefix     = "volume.moving."
	groupPrefix      = "cluster.group."
	replicaPrefix    = "replica/"
	handedOverPrefix = "handed-over/"
)

// volumePlace says where group 0 finds a volume. Its JSON is a part of route.Record.
type volumePlace struct {
	ID    fsapi.VolumeID `json:"id"`
	Name  string         `json:"name"`
	Group uint32         `json:"group"` // 0: in this metadata
	There string         `json:"there"` // its name in a further group
}

func volumePlaces(ctx context.Context, m *meta.Store) (map[fsapi.VolumeID]volumePlace, error) {
	local, err := m.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	places := map[fsapi.VolumeID]volumePlace{}
	for _, v := range local {
		if !v.Deleting {
			places[v.ID] = volumePlace{ID: v.ID, Name: v.Name}
		}
	}
	err = m.EachSetting(ctx, routePrefix, func(name string, value []byte) error {
		var p volumePlace
		if err := json.Unmarshal(value, &p); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read the setting "+name)
		}
		places[p.ID] = p
		return nil
	})
	return places, err
}

// keepRoutes makes each restored volume that has moved since lead to its present place: the old one has deleted its
// content. Call it before keepMovedVolumes, for which it frees the names. withMoved is as in RestoreRequest.
func (r *rebuild) keepRoutes(ctx context.Context, s *staged, withMoved bool) error {
	present, err := volumePlaces(ctx, r.present.meta)
	if err != nil {
		return err
	}
	restored, err := volumePlaces(ctx, s.meta)
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(restored)) {
		was := restored[id]
		now, exists, err := r.presentPlace(ctx, present, id)
		if err != nil {
			return err
		}
		samePlace := now.ID == id && now.Group == was.Group && now.There == was.There
		switch {
		case !exists, samePlace:
			// The restored record leads to the only place that there is.
		case now.ID == id && now.Group == 0:
			// A move would have renumbered it, so a restore has brought it back.
		case withMoved && was.Group == 0:
			s.Warnings = append(s.Warnings, "volume "+was.Name+" has moved since: the moved one stays, under another name")
			if err := dropMove(ctx, s.meta, id); err != nil {
				return err
			}
		default:
			if err := r.reroute(ctx, s, was, now); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "keep the place of volume "+was.Name)
			}
		}
	}
	return nil
}

// presentPlace finds a restored volume among the present ones. Each move into group 0 has given it a higher number.
func (r *rebuild) presentPlace(ctx context.Context, present map[fsapi.VolumeID]volumePlace, id fsapi.VolumeID) (volumePlace, bool, error) {
	for {
		var next fsapi.VolumeID
		if _, err := r.present.meta.SettingJSON(ctx, fmt.Sprint(volumes.RenumberedSetting, id), "the new number of a volume", &next); err != nil || next <= id {
			p, exists := present[id]
			return p, exists, err
		}
		id = next
	}
}

// dropMove forgets a move that was under way in m, and thaws its source. If it went on, it would overwrite the moved volume.
func dropMove(ctx context.Context, m *meta.Store, id fsapi.VolumeID) error {
	move := fmt.Sprint(movingPrefix, id)
	if moving, err := hasSetting(ctx, m, move); err != nil || !moving {
		return err
	}
	if err := m.DeleteSetting(ctx, fmt.Sprint(handedOverPrefix, id)); err != nil {
		return err
	}
	return m.DeleteSetting(ctx, move)
}

// leadsElsewhere reports whether m uses the number of a volume for the place that it has moved to.
func leadsElsewhere(ctx context.Context, m *meta.Store, id fsapi.VolumeID) (bool, error) {
	if routed, err := hasSetting(ctx, m, fmt.Sprint(routePrefix, id)); err != nil || routed {
		return routed, err
	}
	return hasSetting(ctx, m, fmt.Sprint(volumes.RenumberedSetting, id))
}

// reclaimBatch is how many records one transaction deletes.
const reclaimBatch = 1000

// reroute does in s what the moves of a volume have done.
func (r *rebuild) reroute(ctx context.Context, s *staged, was, now volumePlace) error {
	route := fmt.Sprint(routePrefix, was.ID)
	if was.Group == 0 {
		if err := s.meta.MakeVolumeRemote(ctx, was.ID, route, []byte("{}")); err != nil {
			return err
		}
		for more := true; more; {
			var err error
			if more, err = s.meta.ReclaimVolume(ctx, was.ID, reclaimBatch); err != nil {
				return err
			}
		}
	}
	// A move that was under way must not go on: it would overwrite its target.
	if err := copySetting(ctx, r.present.meta, s.meta, fmt.Sprint(movingPrefix, was.ID)); err != nil {
		return err
	}
	if err := s.meta.RemoveRemoteVolume(ctx, was.Name, route); err != nil {
		return err
	}
	if now.ID != was.ID {
		if err := s.meta.PutSetting(ctx, fmt.Sprint(volumes.RenumberedSetting, was.ID), fmt.Append(nil, now.ID)); err != nil {
			return err
		}
	}
	if was.Group == 0 && s.rollback {
		s.Warnings = append(s.Warnings, "for the earlier files of volume "+was.Name+", which has moved since, add --with-moved")
	}
	if now.Group == 0 { // keepMovedVolumes copies it
		return nil
	}
	s.Warnings = append(s.Warnings, fmt.Sprintf("volume %s has moved to group %d since, and keeps its present files", was.Name, now.Group))
	return r.copyRoute(ctx, s, now, was.Name)
}

// copyRoute copies a present route into s, under a name that is free there, with the record of its group.
func (r *rebuild) copyRoute(ctx context.Context, s *staged, to volumePlace, name string) error {
	route := fmt.Sprint(routePrefix, to.ID)
	var fields map[string]any
	if _, err := r.present.meta.SettingJSON(ctx, route, "the setting "+route, &fields); err != nil {
		return err
	}
	fields["name"] = name
	value, _ := json.Marshal(fields) // it was just parsed
	if err := s.meta.RenameRemoteVolume(ctx, to.ID, "", name, route, value); err != nil {
		return err
	}
	return copySetting(ctx, r.present.meta, s.meta, fmt.Sprint(groupPrefix, to.Group))
}

// keepSiteRoles leaves a volume read-only that has become a site replica since, as after a hand-over. Its replication
// cannot go on, because the sync points are later. Call it after the settings were carried over.
func (r *rebuild) keepSiteRoles(ctx context.Context, s *staged) error {
	restored, err := s.meta.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range restored {
		follows, err := hasSetting(ctx, r.present.meta, fmt.Sprint(replicaPrefix, v.ID))
		if err != nil {
			return err
		}
		followed, err := hasSetting(ctx, s.meta, fmt.Sprint(replicaPrefix, v.ID))
		if err != nil {
			return err
		}
		if v.Deleting || !follows || followed {
			continue
		}
		if err := s.meta.PutSetting(ctx, fmt.Sprint(handedOverPrefix, v.ID), []byte("its source")); err != nil {
			return err
		}
		s.Warnings = append(s.Warnings, "volume "+r.volumeName(v.Name)+" has become a replica since, and stays read-only: "+
			"'strake replica follow' makes it follow again, and 'strake replica promote' makes it writable")
	}
	return nil
}

// volumeName returns the name that users know. A further group stores it with a suffix: see route.Record.There.
func (r *rebuild) volumeName(stored string) string {
	if i := strings.LastIndexByte(stored, '.'); r.Config.Group != 0 && i > 0 && strings.Trim(stored[i+1:], "0123456789-") == "" {
		return stored[:i]
	}
	return stored
}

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
		fenceSetting, replicaSetting := fmt.Sprintf("%s.%d", volumes.FenceSetting, v.ID), fmt.Sprint(replicaPrefix, v.ID)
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
		broughtBack, err := leadsElsewhere(ctx, s.meta, v.ID) // by RestoreRequest.WithMoved
		if err != nil {
			return err
		}
		wasHere := !wasArriving && slices.ContainsFunc(restored, func(o meta.Volume) bool { return o.ID == v.ID })
		wasMoved := fence != 0 && !broughtBack
		if !wasMoved || wasHere {
			// It goes back like all else in this group.
			continue
		}
		if v.Deleting {
			continue
		}
		if isArriving {
			// The source of the move still has it.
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
		s.Warnings = append(s.Warnings, fmt.Sprintf("volume %s was moved into this group later, and keeps its present files", r.volumeName(name)))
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
