package backup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// A tool may back up a store in a bucket while its server runs. Two shippers in one place would delete each other's blobs,
// and a bucket has no lock to keep them apart. So a tool leaves a place of backup.to to the server, if that runs.

// serverGrace is how long after backup.age a tool waits for a running server to update a place.
const serverGrace = 30 * time.Second

// awaitServer reports whether a server in another process has brought d up to the state that this tool has opened. If it
// returns false without an error, no server uses d. It can wait as long as drives.Probe.InUse, and then for serverGrace.
func (b *Manager) awaitServer(ctx context.Context, d drive.Drive) (current bool, err error) {
	n, where := b.o.Node, d.Info().Where
	if !b.o.Follower || !drives.IsURL(where) {
		return false, nil
	}
	mark, err := rollback.ReadMark(ctx, d)
	if err != nil || mark.Closed {
		return false, err
	}
	checkGone := b.checkServerGone
	if mark.Generation == 0 { // servers up to 0.24.0 write no mark
		if !slices.ContainsFunc(n.Config.Backup.To, func(at string) bool { return drives.BucketPlace(at) == drives.BucketPlace(where) }) {
			return false, nil
		}
		if head, err := checkpoint.Head(ctx, d, n.Keys.StoreKey()); err != nil || head.Stamp == 0 {
			return false, err
		}
		checkGone = func(ctx context.Context, _ string) error { return b.allowUpdate(ctx) }
	}
	opened, err := b.o.Engine.Snapshot()
	if err != nil {
		return false, err
	}
	want := opened.Stamp()
	if err := opened.Close(); err != nil {
		return false, err
	}
	var probing sync.WaitGroup
	defer probing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	gone := make(chan error, 1)
	for pause := time.Second; ; pause = min(2*pause, serverGrace/3) {
		if head, err := checkpoint.Head(ctx, d, n.Keys.StoreKey()); err == nil && head.Stamp >= want {
			return true, nil
		}
		if pause == time.Second { // a running server usually catches up long before it answers
			probing.Go(func() { gone <- checkGone(ctx, where) })
		}
		select {
		case err := <-gone:
			return false, err
		case <-n.Clock.After(pause):
		}
	}
}

// allowUpdate waits for as long as a running server may take to update its places.
func (b *Manager) allowUpdate(ctx context.Context) error {
	return clock.Sleep(ctx, b.o.Node.Clock, b.o.Node.Config.Backup.Age+serverGrace)
}

// checkServerGone returns nil if no server uses a place. Otherwise it fails, once the server should have updated the place.
func (b *Manager) checkServerGone(ctx context.Context, where string) error {
	n := b.o.Node
	probe := drives.Probe{Node: n, Role: identity.Backup, Waiting: func(limit time.Duration) {
		n.Log.Error("waiting to see whether a server still writes this backup", "place", where, "limit", limit) // a tool shows no lower level
	}}
	if used, err := probe.InUse(ctx, where, nil); err != nil || !used {
		return err
	}
	if err := b.allowUpdate(ctx); err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.Busy, "a running server writes the backup in %s, and is behind: run this command on that server, or give another place", where)
}
