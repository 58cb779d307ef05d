package nfs

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// unsynced is a file whose Sync fails.
type unsynced struct {
	vfs.File
	err error
}

func (f unsynced) Sync(context.Context, bool) error { return f.err }

// TestStableWriteLost: a COMMIT tells of a loss by the verifier. A stable WRITE cannot, and has its client repeat it.
func TestStableWriteLost(t *testing.T) {
	for _, kind := range []fsapi.Kind{fsapi.Lost, fsapi.Closed} {
		told := 0
		fs, f := &files{lost: func(error) { told++ }}, &openFile{File: unsynced{err: kind}}
		if err := fs.sync(t.Context(), f); err != nil || told != 1 {
			t.Errorf("%v: COMMIT says %v, and the verifier changed %d times", kind, err, told)
		}
		if err := fs.stable(t.Context(), f); !errors.Is(err, errResend) {
			t.Errorf("%v: WRITE says %v", kind, err)
		}
	}
}
