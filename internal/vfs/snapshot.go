package vfs

import (
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Snapshot is the volume as it was at one moment.
type Snapshot struct {
	ID      fsapi.SnapshotID
	Name    string
	Created time.Time
	// Until protects it from deletion before that time; zero: unprotected.
	Until time.Time
	// Period is given with a new snapshot whose Until was computed as now plus Period: see policy.Retained.
	Period time.Duration
	// Auto means that a schedule created it, or an operation did to allow an undo.
	Auto bool
	// Deleting says that its space is being released.
	Deleting bool
	// Held is the bytes of file ranges that the live volume no longer has, and that are retained for this snapshot and
	// perhaps older ones.
	Held int64
}

// UndoPrefix begins the names of the automatic snapshots that are taken before a user restores a folder.
const UndoPrefix = "undo-"

// IsUndo reports whether the snapshot was taken before a user restored a folder.
func (s *Snapshot) IsUndo() bool { return s.Auto && strings.HasPrefix(s.Name, UndoPrefix) }
