package transfer

import (
	"os"
	"strconv"
	"testing"
)

// ZFS mounts snapshots below .zfs, which it does not list. Expecting one would make a run copy them all. /proc hides
// threads in the same way.
func TestMountInUnlistedDirectoryIsNotExpected(t *testing.T) {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		listed := thread.Name() == strconv.Itoa(os.Getpid())
		if got := NewLocal("/proc").reaches("/proc/"+thread.Name()+"/fd", func(string) bool { return false }); got != listed {
			t.Errorf("thread %s is reached: %v", thread.Name(), got)
		}
	}
}
