package backup

import (
	"context"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/meta"
)

// shipperOfOwnLog returns the Shipper if the log is only in the data directory, and otherwise nil.
func (b *Manager) shipperOfOwnLog() *checkpoint.Shipper {
	if s, ok := b.copies.(*checkpoint.Shipper); ok && b.o.Term == nil && b.o.Shared == nil {
		return s
	}
	return nil
}

// startMirror gives what fsync acknowledges the redundancy of the first tier (D34).
func (b *Manager) startMirror() {
	s := b.shipperOfOwnLog()
	if s == nil {
		return
	}
	dataDisk := device.Of(b.o.Node.Dir.Path).Disk
	o := checkpoint.MirrorOptions{
		Drives: func() []checkpoint.MirrorDrive { return b.o.Drives.MirrorDrives(dataDisk) },
		Copies: b.o.Meta.FirstCopyTolerance, Affects: meta.IsPlacementKey, KeyGeneration: b.o.Node.Keys.Generation,
	}
	if !b.o.Node.Config.Journal.Mirror { // the files of earlier starts must still go
		o.Copies = func(context.Context) (int, []string, error) { return 0, nil, nil }
	}
	s.StartMirror(o)
}

// Mirror reports which drives have each change by the time that fsync returns. ok is false if the log is not only in the data
// directory, or the store takes no changes.
func (b *Manager) Mirror() (st checkpoint.MirrorStatus, ok bool) {
	if s := b.shipperOfOwnLog(); s != nil {
		return s.MirrorStatus(), true
	}
	return st, false
}
