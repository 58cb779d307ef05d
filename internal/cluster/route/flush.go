package route

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Flush flushes the volumes that other metadata groups keep. It returns fsapi.Lost only after all groups are flushed.
func (t *Table) Flush(ctx context.Context, req apiv1.FlushRequest) (lost error) {
	for _, number := range slices.Sorted(maps.Keys(t.counts())) {
		switch _, err := client.Invoke(ctx, t.group(number).api, apiv1.Flush, req); {
		case fsapi.KindOf(err) == fsapi.Lost:
			lost = fmt.Errorf("group %d: %w", number, err)
		case err != nil:
			return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("flush the volumes of group %d ('strake cluster group list' shows "+
				"its state)", number))
		}
	}
	return lost
}

// AddBacklog adds the backlogs of the further groups to b. An unreachable group counts as one pending path, so
// that the total is not reported as empty.
func (t *Table) AddBacklog(ctx context.Context, b api.Backlog) api.Backlog {
	unreachable := t.counts()
	_ = queryAll(ctx, t, apiv1.ShowJournal, api.Empty{}, func(g *groupClient, w api.Wal) {
		delete(unreachable, g.number)
		b = SumBacklogs(b, w.Backlog)
	})
	for number := range unreachable {
		b.Paths++
		b.PathError = fmt.Sprintf("group %d does not answer", number)
	}
	return b
}

// SumBacklogs returns the backlog of two groups together.
func SumBacklogs(b, o api.Backlog) api.Backlog {
	b.Segments += o.Segments
	b.Bytes += o.Bytes
	b.Failing += o.Failing
	b.Paths += o.Paths
	b.BehindBytes, b.BehindReason = b.BehindBytes+o.BehindBytes, cmp.Or(b.BehindReason, o.BehindReason)
	b.Error, b.PathError = cmp.Or(b.Error, o.Error), cmp.Or(b.PathError, o.PathError)
	if o.Oldest != nil && (b.Oldest == nil || o.Oldest.Before(*b.Oldest)) {
		b.Oldest = o.Oldest
	}
	return b
}
