package teststore

import (
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// FaultyDrive is a fault.Drive that store.Options.WrapDrive may return.
type FaultyDrive struct {
	*fault.Drive
	drive.OwnerChecker
}

// WithFaults applies a rule to the calls of d, which is a directory or bucket drive.
func WithFaults(d drive.Drive, rule fault.Rule) FaultyDrive {
	return FaultyDrive{fault.New(d, rule, nil), d.(drive.OwnerChecker)}
}

// ChangesDisk reports whether a call can affect what a power cut leaves. Most calls of a store cannot: it keeps checking its drives.
func ChangesDisk(c osfstest.Call) bool {
	switch c.Op {
	case osfstest.OpRead, osfstest.OpStat, osfstest.OpStatFS, osfstest.OpReadDir, osfstest.OpClose:
		return false
	case osfstest.OpOpen:
		return c.Creates
	}
	return true
}
