//go:build linux

package fuse

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// stalledFile is a file whose reads wait until resume is closed.
type stalledFile struct {
	vfs.File
	resume chan struct{}
}

func (f stalledFile) ReadAt(_ context.Context, p []byte, _ int64) (int, error) {
	<-f.resume
	return len(p), nil
}

// A second open of the file must wait for the first one's correction, and an open of another file must not.
func TestSizeIsStaleUntilCorrected(t *testing.T) {
	withInvalidator(t, func(v *invalidator, _ *listener) {
		r, file := &raw{inval: v}, stalledFile{resume: make(chan struct{})}
		v.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: 7, Len: 10})
		synctest.Wait()
		go r.sizeOnOpen(&fileHandle{file: file, ino: 7, flags: vfs.OpenRead})
		synctest.Wait()
		if own, other := v.sizeIsStale(7), v.sizeIsStale(7+fsapi.Ino(len(v.syncing))); !own || other {
			t.Errorf("during the correction, the file is stale: %v, and another of its stripe: %v", own, other)
		}
		close(file.resume)
		synctest.Wait()
		if v.sizeIsStale(7) {
			t.Error("the size is stale after the correction")
		}
	})
}
