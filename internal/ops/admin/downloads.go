package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// confirmDownloads asks for confirmation before a deep scrub downloads data from bucket drives, and states the
// size and cost (D26). It does nothing for other jobs.
func (h *AllGroups) confirmDownloads(ctx context.Context, req api.JobStart) error {
	if req.Kind != upkeep.JobScrub || len(req.Args) == 0 || len(req.Args) > 2 || req.Args[0] != "deep" {
		return nil
	}
	selected := func(kind, name string) bool {
		return kind == drives.KindBucket && (len(req.Args) == 1 || req.Args[1] == name)
	}
	if !slices.ContainsFunc(h.jobs.drives.List(), func(e drives.Entry) bool { return selected(e.Kind, e.Name) }) {
		return nil
	}
	if err := h.jobs.tally.Wait(ctx); err != nil {
		return err
	}
	own, err := h.drives.List(ctx)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	others := route.CallEach(limited, h.routes, apiv1.ListDrives, api.Empty{})
	var lines []string
	for _, d := range h.AddParts(limited, own.Drives, others) {
		if !selected(d.Kind, d.Name) || d.Bytes == 0 {
			continue
		}
		line := fmt.Sprintf("this scrub downloads %s from bucket drive %s", units.FormatSize(d.Bytes), d.Name)
		if len(req.Args) == 1 {
			line += ", and its copy of the metadata"
		}
		lines = append(lines, line+downloadCost(h.jobs.node, d.Name, d.Location, d.Bytes))
	}
	if len(lines) > 0 && len(req.Args) == 1 {
		lines = append(lines, "'strake job start scrub deep auto' reads only a sample of each bucket")
	}
	return rest.Confirm(ctx, lines...)
}

// confirmDownloads asks for confirmation before the re-encryption of a volume downloads the data that is stored
// only in buckets (D26).
func (h *keyAdmin) confirmDownloads(ctx context.Context, vol fsapi.VolumeID) error {
	list := slices.DeleteFunc(h.drives.List(), func(e drives.Entry) bool { return e.Kind != drives.KindBucket })
	if len(list) == 0 {
		return nil
	}
	bytes := map[fsapi.DriveID]int64{} // has a key for every bucket drive
	for _, e := range list {
		bytes[e.ID] = 0
	}
	onDisk := func(id fsapi.DriveID) bool { _, bucket := bytes[id]; return !bucket }
	err := h.meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.Volume != vol || s.LiveBytes <= 0 || len(s.Copies) == 0 {
			return true
		}
		local := fsapi.SurvivingCopies(s.Copies, func(id fsapi.DriveID) bool { return !onDisk(id) })
		if slices.ContainsFunc(local, func(c fsapi.Placement) bool { return c.Readable() }) {
			return true
		}
		c := &s.Copies[0]
		read := c.Drives[:min(max(1, c.K), len(c.Drives))] // one replica, or the data shards
		for _, id := range read {
			if !onDisk(id) {
				bytes[id] += s.LiveBytes / int64(len(read))
			}
		}
		return true
	})
	if err != nil {
		return err
	}
	var lines []string
	for _, e := range list {
		if n := bytes[e.ID]; n > 0 {
			lines = append(lines, fmt.Sprintf("re-encryption downloads %s from bucket drive %s, and uploads it again%s",
				units.FormatSize(n), e.Name, downloadCost(h.node, e.Name, e.Where, n)))
		}
	}
	return rest.Confirm(ctx, lines...)
}

// downloadCost returns ": about PRICE" for a download from a bucket drive, or "" if the price is unknown.
func downloadCost(n *datadir.Node, name, where string, bytes int64) string {
	use := api.BucketUse{Bucket: n.Meter.BucketOf(where), Drives: []string{name}, Stored: bytes}
	if cost := billing.DownloadCost(use, bytes, n.Config.Prices); cost != "" {
		return ": about " + cost
	}
	return ""
}
