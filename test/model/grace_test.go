//go:build linux

package model

import (
	"slices"

	"github.com/strakefs/strake/internal/core/api"
)

// endGrace has the copies removed that changed policies no longer ask for. Those that are asked for must stay.
func endGrace(w *world, _ step) error {
	if err := post(w.front, "/v1/admin/gc", api.GC{Surplus: true}); err != nil {
		return err
	}
	status := awaitStatus(w, "the status answers", func(api.Status) bool { return true })
	if len(status.Surplus) > 0 {
		return violated("grace", "the grace period was ended, and the status lists %+v", status.Surplus)
	}
	return nil
}

// keptCopies wants the segments of a file to have the copies s.name on the disks, and the status to list them as surplus.
func keptCopies(w *world, s step) error {
	file, err := explain(w, s.path)
	if err != nil {
		return err
	}
	want := strength(s.name)
	for _, segment := range file.Segments {
		has := strengthOnDisks(w, segment, map[string]string{})
		if slices.ContainsFunc(sorted(want), func(tier string) bool { return has[tier] < want[tier] }) {
			return violated("grace", "%s must keep %s for now, and a segment has %+v", s.path, s.name, segment.Copies)
		}
	}
	if status := awaitStatus(w, "the status answers", func(api.Status) bool { return true }); len(file.Segments) == 0 || len(status.Surplus) == 0 {
		return violated("grace", "%s has %d segments, and the status lists the surplus copies %+v", s.path, len(file.Segments), status.Surplus)
	}
	return nil
}
