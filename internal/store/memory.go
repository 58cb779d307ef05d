package store

import (
	"bytes"
	"os"
	"runtime/debug"
	"strconv"

	"github.com/strakefs/strake/internal/core/config"
)

// LimitMemory sets the Go runtime's soft memory limit so that the process stays within limit bytes. The
// runtime does not count the mapped program, so that is subtracted, up to half of limit. GOMEMLIMIT takes
// precedence.
func LimitMemory(limit int64) {
	if limit <= 0 || os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		maps = nil // not Linux
	}
	debug.SetMemoryLimit(max(limit-programSize(maps), limit/2))
}

// ShareMemory gives c a share of its node's memory, and keeps the process within it from then on. The processes of
// further groups map the same program, so only the first counts that.
func ShareMemory(c *config.Config) {
	share, first := config.NewShare(c), c.Group == 0
	c.Share = share
	share.Follow(func() {
		if limit := int64(share.Limit()); first {
			LimitMemory(limit)
		} else if limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(limit)
		}
	})
}

// followShare resizes the largest buffers with the process's share, until the store is closed.
func (n *Store) followShare() {
	c := &n.Config
	if c.Share == nil {
		return
	}
	stop := c.Share.Follow(func() {
		n.Budget.Resize(c.Share.Of(c.Write.Dirty))
		n.Blob.ResizeCache(c.Share.Of(c.Cache.Chunks))
	})
	n.OnClose(func() error {
		stop()
		return nil
	})
}

// segmentBuffers is how many segments may be in memory while they are copied between drives: a sixth of the
// memory limit, and at least two. In a cluster they are for what the nodes cannot copy among themselves.
func segmentBuffers(c *config.Config) int {
	return max(2, int(c.MemoryLimit()/6/max(c.Segment.Size, 1)))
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
