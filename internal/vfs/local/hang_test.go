package local_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// slowReads takes an hour for each read.
type slowReads struct{ local.Blob }

func (b slowReads) ReadExtent(ctx context.Context, vol fsapi.VolumeID, e *fsapi.Extent, off int64, p []byte) error {
	select {
	case <-ctx.Done():
		return vfs.Interrupted(ctx)
	case <-time.After(time.Hour):
		return b.Blob.ReadExtent(ctx, vol, e, off, p)
	}
}

// A call's limit also ends an attempt that hangs, but not one that is merely slow.
func TestHungAttemptKeepsToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hangs atomic.Bool
		blocked := func() error {
			if hangs.Load() {
				return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "no answer")
			}
			return nil
		}
		outages := &local.Outages{ReadWait: time.Minute, ReadBlocked: blocked, SyncBlocked: func([]policy.Copy, bool) error { return blocked() }}
		hooked := &hookedBlob{}
		r := newRig(t, rigOptions{options: func(o *local.Options) {
			hooked.Blob, o.Blob, o.Outages, o.FlushAge = slowReads{o.Blob}, hooked, outages, time.Hour
		}})
		givesUp := func(limit time.Duration, call func() error) {
			t.Helper()
			time.Sleep(time.Minute)
			time.AfterFunc(limit-time.Second, func() {
				if w := outages.Waiting(); w.Reads+w.Writes != 1 {
					t.Errorf("waiting: %+v", w)
				}
			})
			start := time.Now()
			if err := call(); !errors.Is(err, fsapi.CodeOutage) || time.Since(start) != limit || outages.Waiting().Err != nil {
				t.Errorf("after %v: %v; waiting: %+v", time.Since(start), err, outages.Waiting())
			}
		}
		f, data := r.create("f"), make([]byte, 32<<10)
		defer f.Close()
		_, _ = rand.Read(data)
		r.write(f, data, 0)
		r.ok(f.Sync(r.ctx, false))
		read := func(ctx context.Context) error {
			_, err := f.ReadAt(ctx, data, 0)
			return err
		}
		retrying := vfs.WithRetries(r.ctx)
		r.ok(read(retrying))

		hangs.Store(true)
		givesUp(outages.ReadWait, func() error { return read(r.ctx) })
		givesUp(local.RetryingWait, func() error { return read(retrying) })

		back := make(chan struct{})
		hooked.finish.Store(new(func() error { <-back; return nil }))
		givesUp(local.RetryingWait, func() error {
			r.write(f, data, 0)
			return f.Allocate(retrying, 0, 0, 1<<20)
		})
		close(back)
		r.ok(f.Sync(r.ctx, false))
	})
}
