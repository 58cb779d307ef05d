package host

import (
	"os"
	"runtime"
)

// spareProcs covers one thread that waits for a client and one that waits for a disk.
const spareProcs = 2

// Cores returns how many cores this process may keep busy. Size CPU-bound work by it: see AddSpareProcs.
func Cores() int { return min(runtime.GOMAXPROCS(0), runtime.NumCPU()) }

// AddSpareProcs raises GOMAXPROCS a little above the number of cores. A goroutine that blocks in a system call keeps its
// scheduler slot for a while, and afterwards queues for one behind all hashing and sealing. Without spare slots, the cores
// and the disk therefore take turns. It does nothing on a single core, under a CPU quota, with GOMAXPROCS in the
// environment, or when called again.
func AddSpareProcs() {
	if n := runtime.NumCPU(); n > 1 && n == runtime.GOMAXPROCS(0) && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(n + spareProcs)
	}
}
