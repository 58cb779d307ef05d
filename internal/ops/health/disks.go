package health

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/volumes"
)

// SharedDisks reports the NBD disks that have recently had several writing clients at once.
func SharedDisks(ctx context.Context, table *volumes.Table) (out []problem.Problem) {
	for _, v := range table.All() {
		for _, d := range v.Local.SharedDisks() {
			_, name, err := v.Local.Parent(ctx, d.Ino)
			if err != nil { // it was removed
				continue
			}
			level := problem.Info
			var clients []string
			for _, w := range d.Writers {
				clients = append(clients, w.Client.String())
				if !w.Shared { // this client does not expect the others
					level = problem.Warning
				}
			}
			out = append(out, problem.New("disk_shared", level, v.Name()+"/"+name,
				"disk %s of volume %s has had a second writer, which corrupts a file system such as ext4: it was attached by %s at the same time",
				name, v.Name(), strings.Join(clients, " and ")).
				WithAdvice("Unless that is intended, detach all clients, check the disk's file system, and run %s.",
					shell.Inline("strake nbd set %s --exclusive --volume %s", name, v.Name())))
		}
	}
	return out
}

// DiskLosses reports the NBD disks at which flushes fail because of lost writes.
func DiskLosses(ctx context.Context, table *volumes.Table) (out []problem.Problem) {
	for _, v := range table.All() {
		for _, loss := range v.Local.DiskLosses() {
			_, name, err := v.Local.Parent(ctx, loss.Ino)
			if err != nil { // it was removed
				continue
			}
			out = append(out, problem.New("disk_lost_writes", problem.Warning, v.Name()+"/"+name,
				"disk %s of volume %s may have lost unflushed writes of %v when a server failed, so the first flush of a new connection can fail",
				name, v.Name(), loss.Client).
				WithAdvice("Stop the guests that had the disk attached, run %s, and start them again.",
					shell.Inline("strake nbd release %s --volume %s", name, v.Name())))
		}
	}
	return out
}
