//go:build linux

package model

import (
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// endSnapshots has the operator turn on the recommended snapshots, and the credential s.by try to end their schedule
// and to delete one. Only the operator may.
func endSnapshots(w *world, s step) error {
	if err := post(w.front, "/v1/admin/setup/snapshots", api.Empty{}); err != nil {
		return err
	}
	list, err := get[api.Snapshots](w, "/v1/admin/snapshots", api.VolumeReq{})
	i := slices.IndexFunc(list.Snapshots, func(s api.Snapshot) bool { return s.Auto && !s.Deleting })
	if i < 0 {
		return violated("snapshots", "the schedule has taken none: %v", err)
	}
	by, none := w.rest(w.scene.credentials[s.by]), new(int)
	if err := expect(by.kind == socket, by.post("/v1/admin/snapshots/delete", api.SnapshotReq{Name: list.Snapshots[i].Name}, nil)); err != nil {
		return err
	}
	return expect(by.kind == socket, by.post("/v1/admin/snapshots/schedules", api.ScheduleSet{Hourly: none, Daily: none, Weekly: none}, nil))
}
