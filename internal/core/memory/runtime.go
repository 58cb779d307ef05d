package memory

import (
	"bytes"
	"cmp"
	"math"
	"os"
	"runtime/debug"
	"strconv"
	"sync"
)

// LimitRuntime sets the Go runtime's soft memory limit so that the process stays within limit bytes. The
// runtime does not count the mapped program, so that is subtracted, up to half of limit. GOMEMLIMIT takes
// precedence.
func LimitRuntime(limit int64) {
	if limit <= 0 {
		return
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		maps = nil // not Linux
	}
	runtimeLimit.set(&runtimeLimit.configured, max(limit-programSize(maps), limit/2))
}

// softLimit keeps the runtime's memory limit at the lower of two, in bytes, of which 0 is none.
type softLimit struct {
	mu                sync.Mutex
	configured, paced int64 // guarded by mu
}

// runtimeLimit exists once, like the runtime.
var runtimeLimit softLimit

func (l *softLimit) set(field *int64, limit int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if *field = limit; os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(min(cmp.Or(l.configured, math.MaxInt64), cmp.Or(l.paced, math.MaxInt64)))
	}
}

// programSize returns the mapped bytes of the executable, or 0 if unknown. maps is the content of
// /proc/self/maps (proc_pid_maps(5)), whose first mapping is the executable.
func programSize(maps []byte) (size int64) {
	inode := ""
	for line := range bytes.Lines(maps) {
		f := bytes.Fields(line)
		if len(f) < 6 {
			continue
		}
		from, to, ok := bytes.Cut(f[0], []byte("-"))
		first, err1 := strconv.ParseInt(string(from), 16, 64)
		end, err2 := strconv.ParseInt(string(to), 16, 64)
		if !ok || err1 != nil || err2 != nil {
			continue
		}
		file := string(f[3]) + " " + string(f[4]) // device and inode
		if inode == "" {
			inode = file
		}
		if file == inode {
			size += end - first
		}
	}
	return size
}
