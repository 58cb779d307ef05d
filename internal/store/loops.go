package store

import "context"

// Loop is background work that runs until its context ends.
type Loop struct {
	Name string // for the log
	Run  func(context.Context) error
}

// UpkeepLoop is the name of the Loop that runs Store.Upkeep.
const UpkeepLoop = "upkeep"

// WriterLoops returns the loops of a server that writes. Pass each to Run after Start, with a context that ends when
// FlushLog returns. A follower, or a server that is held read-only, runs none of them.
func (n *Store) WriterLoops() []Loop {
	return []Loop{
		{UpkeepLoop, func(ctx context.Context) error { n.Upkeep.Run(ctx); return nil }},
		{"removed drives", n.RepairRemovedDrives},
		{"space", n.Space.Run},
		{"drive generations", n.Drives.Guard.Run},
		{"checkpoints", n.Backups.Run},
		{"bucket usage", n.Billing.Run},
		{"metadata repair", n.MetaScrub.Run},
		{"volumes", n.Volumes.RunReclaim},
		{"schedules", n.Volumes.RunSchedules},
	}
}
