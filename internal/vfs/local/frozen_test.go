package local_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// TestFreezeAgainWaits asks twice to freeze a volume, as somebody does whose first call took too long: the second
// answer, too, says that all is stored.
func TestFreezeAgainWaits(t *testing.T) {
	r := newRig(t, rigOptions{})
	writing, stored := make(chan struct{}, 100), make(chan struct{})
	r.drive.Fail = func(op, _ string) error {
		select {
		case writing <- struct{}{}:
		default:
		}
		<-stored
		return nil
	}
	f := r.create("f")
	defer f.Close()
	r.write(f, noise(1, 1<<20), 0)
	answers := make(chan error, 2)
	go func() { answers <- r.fs.Freeze(r.ctx) }()
	<-writing
	go func() { answers <- r.fs.Freeze(r.ctx) }()
	harness.Until(t, "the second call waits or returns", func() bool { return len(answers) > 0 || harness.OnStack("(*FS).Freeze", "(*Mutex).Lock") })
	if len(answers) > 0 {
		t.Error("the volume is frozen, and not all is stored")
	}
	close(stored)
	r.ok(<-answers)
	r.ok(<-answers)
}

// TestFrozenRestart starts a frozen volume of which clients had a file open that was removed.
func TestFrozenRestart(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.create("f")
	r.ok(r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "f"))
	r.ok(r.fs.Close(r.ctx))
	r.open(func(o *local.Options) { o.StartInGrace, o.Frozen = true, true })
	orphans := func() (list []fsapi.Ino) {
		r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) (err error) {
			list, err = tx.Orphans(0, 10)
			return err
		}))
		return list
	}
	r.ok(r.fs.EndGrace())
	if n := len(orphans()); n != 1 {
		t.Errorf("%d files wait to be released, want 1", n)
	}
	r.ok(r.fs.Thaw(r.ctx))
	if n := len(orphans()); n != 0 {
		t.Errorf("%d files wait to be released after the volume can be changed", n)
	}
}
