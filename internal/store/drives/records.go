package drives

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// SmallFiles returns a check of the files that are needed to open the data directory and the drives (D27).
// Checking a drive of another node also covers that node's data directory. places returns further locations to
// check, such as metadata backups.
func SmallFiles(t *Table, places func() []drive.Drive) metascrub.Check {
	return func(ctx context.Context, sc metascrub.Scope) (out []metascrub.Finding, unchecked error) {
		add := func(driveName, where string, found []ditto.Finding) {
			for _, f := range found {
				out = append(out, metascrub.Finding{Drive: driveName, Err: fmt.Errorf("%s: %s", where, f), Repaired: f.Repaired})
			}
		}
		add("", "data directory", datadir.CheckFiles(t.Guard.n, sc.Repair))
		list := slices.DeleteFunc(slices.Clone(places()), func(d drive.Drive) bool { return t.Recorded(d.Info().ID) })
		for _, e := range t.List() {
			t.mu.Lock()
			if w := t.watched[e.ID]; w != nil && e.Readable && (sc.Wake || !e.Spindown) {
				list = append(list, w)
			}
			t.mu.Unlock()
		}
		for _, d := range list {
			found, err := checkRecords(ctx, t.Guard, d, sc.Repair)
			if add(d.Info().Name, "drive "+d.Info().Name, found); err != nil {
				unchecked = fmt.Errorf("drive %s: %w", d.Info().Name, err)
			}
		}
		return out, unchecked
	}
}

// checkRecords checks the records and the mark of a drive.
func checkRecords(ctx context.Context, g *Guard, d drive.Drive, repair bool) ([]ditto.Finding, error) {
	c, ok := d.(drive.RecordChecker)
	if !ok {
		if w, ok := d.(interface{ Unwrap() drive.Drive }); ok {
			return checkRecords(ctx, g, w.Unwrap(), repair)
		}
		return nil, nil
	}
	return within(ctx, g.n.Clock, OpenTimeout, func() ([]ditto.Finding, error) {
		found, err := c.CheckRecords(ctx, repair)
		if err != nil && !errors.Is(err, fsapi.NotSupported) { // as on a node of an earlier release
			return nil, err
		}
		return append(found, g.tracker.CheckMark(ctx, d.Info().ID, repair)...), nil
	}, func([]ditto.Finding) {})
}
