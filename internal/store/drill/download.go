package drill

import (
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/readonly"
)

// This file keeps a scheduled drill from downloading more than the owner has agreed to (D26). A drill on request has
// no limit.

var errDownloadLimit = errors.New("the drill has reached its download limit")

// bucket reports whether a provider may bill the reads of a place.
func (at *Place) bucket() bool { return at.Drive != nil && at.Drive.Info().Kind == "bucket" }

// metered returns a place's drive for reading, and counts the downloads from it.
func (r *run) metered(at *Place) drive.Drive {
	if !at.bucket() {
		return readonly.Drive(at.Drive, nil)
	}
	return readonly.Drive(at.Drive, func(n int) { r.downloaded.Add(int64(n)) })
}

// overLimit reports whether downloading so many bytes more would exceed Options.Download.
func (r *run) overLimit(bytes int64) bool {
	return r.out.Scheduled && r.downloaded.Load()+bytes > r.o.Download
}

// copyTooLarge reports whether the copy of the metadata is only in buckets, and exceeds the limit.
func (r *run) copyTooLarge(copies []*Place) bool {
	return expectedSeq(copies) > 0 && expectedSeq(slices.DeleteFunc(slices.Clone(copies), (*Place).bucket)) == 0 && r.overLimit(r.plan.MetadataBytes)
}

// noteLimit records that the drill left something unread, and how to read it.
func (r *run) noteLimit(what string) {
	r.out.Limited = true
	r.note("%s: that would download more than drill.download (%s). '%s' has no such limit",
		what, units.Size(r.o.Download).Short(), Command(r.req.DrillLoss))
}
