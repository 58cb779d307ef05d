package osfs

import (
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
)

// A server reopens drives and databases while it runs programs such as smartctl, whose processes briefly
// inherit its locks.
func TestLockIsFreeAfterCloseWhileProgramsStart(t *testing.T) {
	name := filepath.Join(t.TempDir(), "lock")
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		for range 100 {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
			}
		}
	}()
	var failure error
	for !done.Load() {
		lock, err := OS{}.Lock(name)
		if err == nil {
			err = lock.Close()
		}
		if err != nil {
			failure = err
		}
	}
	if failure != nil {
		t.Error(failure)
	}
}
