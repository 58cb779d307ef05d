package remote_test

import (
	"context"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/osfs"
)

const contested = "claim/contested"

// slowDisk holds up one change of the blob contested, once armed, until resume is closed.
type slowDisk struct {
	osfs.OS
	armed  atomic.Bool
	resume chan struct{}
}

func (s *slowDisk) stall(name string) {
	if path.Base(name) == path.Base(contested) && s.armed.CompareAndSwap(true, false) {
		<-s.resume
	}
}

func (s *slowDisk) Rename(from, to string) error { s.stall(to); return s.OS.Rename(from, to) }
func (s *slowDisk) Remove(name string) error     { s.stall(name); return s.OS.Remove(name) }

// A call that the leader has given up goes on at the node, and must not undo the leader's next one.
func TestAbandonedChangeDoesNotUndoLaterOne(t *testing.T) {
	for change, call := range map[string]func(context.Context, drive.Drive) error{
		"replace":     func(ctx context.Context, d drive.Drive) error { return d.Replace(ctx, contested, []byte("old")) },
		"delete":      func(ctx context.Context, d drive.Drive) error { return d.Delete(ctx, contested) },
		"delete many": func(ctx context.Context, d drive.Drive) error { return drive.DeleteMany(ctx, d, []string{contested}) },
	} {
		for _, how := range []string{"cancelled", "connection lost"} {
			t.Run(change+"/"+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					disk := &slowDisk{resume: make(chan struct{})}
					m := newMachineOn(t, disk)
					d := home{}.mustOpen(m)
					defer d.Close()
					must(t, d.Replace(t.Context(), contested, []byte("first")))

					disk.armed.Store(true)
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					var leader sync.WaitGroup
					leader.Go(func() {
						_ = call(ctx, d) // it fails, or is sent again
						if err := d.Replace(t.Context(), contested, []byte("new")); err != nil {
							t.Error(err)
						}
					})
					if synctest.Wait(); disk.armed.Load() {
						t.Error("the call has not reached the disk")
					}
					if how == "cancelled" {
						cancel()
					} else {
						m.cut()
					}
					synctest.Wait() // the leader gets as far as the node lets it
					close(disk.resume)
					leader.Wait()
					synctest.Wait()

					got, err := drive.SmallBlobs(t.Context(), d, 16).Read(contested)
					if string(got) != "new" {
						t.Errorf("the blob has %q (%v), want the last acknowledged content", got, err)
					}
				})
			})
		}
	}
}
