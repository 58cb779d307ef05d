package admin

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// inheritableSchedule returns the default volume's schedule, or fsapi.Invalid if the named volume cannot follow it.
func (h *inheritance) inheritableSchedule(ctx context.Context, req api.Named) (s api.Schedule, err error) {
	id, err := h.admin.volumes.Number(req.Name)
	if err != nil {
		return s, err
	}
	rec, err := h.load(ctx, uint32(id))
	if err != nil {
		return s, err
	}
	if rec == nil {
		return s, fsapi.Errorf(fsapi.Invalid, "only another volume can follow the default volume: "+
			"name one with --volume, or give numbers, as in --daily 7")
	}
	store, err := h.defaults(ctx)
	return store.schedule, err
}

// inheritSchedule undoes ownSchedule. It changes no schedule, because that can delete snapshots, and so needs the
// checks of changeSchedule: a volume with another schedule than the default volume's keeps it.
func (h *inheritance) inheritSchedule(ctx context.Context, req api.Named) (out api.Empty, _ error) {
	return out, h.change(ctx, req.Name, func(rec inheritRecord) error {
		s, err := h.inheritableSchedule(ctx, req)
		if err == nil && rec != nil {
			rec[scheduleKey] = []string{rulesOf("", s)[scheduleKey]}
			delete(rec, unprotectedKey)
		}
		return err
	})
}
