//go:build linux

package fuse

import (
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/vfs"
)

// pageWriter makes the kernel write back a mount's dirty pages. It is safe for concurrent use.
//
// FUSE has no message for that, and on recent kernels syncfs(2) does not wait for the pages. So a helper process calls
// fsync(2) on each file that may have some. It opens the file by an alias: a name that resolves once, and only for
// the helper. That also reaches files that were renamed or unlinked.
//
// If the helper does not start, or cannot open a file, as on a detached mount, the pages are invalidated instead. That writes
// them back too, but one at a time, and it empties the file's cache.
type pageWriter struct {
	r       *raw
	running chan struct{} // capacity 1; held until the helper has ended, so that helpers do not pile up in an outage

	helper   atomic.Uint32 // its process ID; 0: none
	starting atomic.Bool   // a helper has not answered yet
	aliases  sync.Map      // name to fsapi.Ino

	progress atomic.Uint64             // counts written requests and finished files
	writing  atomic.Int64              // WRITE requests of cached pages that are being served
	stall    atomic.Pointer[pageStall] // the last that unlessStalled has met, or nil

	device sync.RWMutex // held shared during an invalidation
	closed bool         // the descriptor of /dev/fuse must not be used; guarded by device
}

const (
	aliasPrefix = ".strake-writeback-"
	// helperHandle is the handle of the helper's files. It is beyond the numbers of a table.
	helperHandle = 1 << 63
	// stallTimeout is how long an unmount waits for a step of the write-back that makes no progress.
	stallTimeout = 5 * time.Second
	// helperStartTimeout must stay below stallTimeout.
	helperStartTimeout = 4 * time.Second
)

// mayDirtyPages reports whether the kernel can have dirty pages on behalf of f. A shared mapping needs read access
// too, and with Options.Writeback every writer has that. A mapping keeps its handle after close(2), and the kernel
// writes the pages before it releases the handle.
func (f *fileHandle) mayDirtyPages() bool {
	const readWrite = vfs.OpenRead | vfs.OpenWrite
	return f.flags&readWrite == readWrite && cacheable(f.ino)
}

// candidates returns the files that may have dirty pages.
func (p *pageWriter) candidates() (inos []fsapi.Ino) {
	p.r.files.each(func(_ uint64, f *fileHandle) {
		if f.mayDirtyPages() {
			inos = append(inos, f.ino)
		}
	})
	slices.Sort(inos)
	return slices.Compact(inos)
}

// writeBack returns when the pages that were dirty at the call have been passed to the FS. It fails only if ctx ends.
func (p *pageWriter) writeBack(ctx context.Context) error {
	if len(p.candidates()) == 0 || p.r.conn.Suspended() {
		return nil
	}
	select {
	case p.running <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	return p.await(ctx, func() {
		defer func() { <-p.running }()
		missed := p.fsyncInHelper(ctx, p.candidates())
		// A file that was closed meanwhile is clean, and may keep its cache.
		p.invalidate(ctx, slices.DeleteFunc(p.candidates(), func(i fsapi.Ino) bool { return !missed[i] }))
	})
}

// invalidateAll is like writeBack, but does not use the helper or wait for it.
func (p *pageWriter) invalidateAll(ctx context.Context) error {
	return p.await(ctx, func() { p.invalidate(ctx, p.candidates()) })
}

// await runs a step that may block in the kernel, and waits for it until ctx ends.
func (p *pageWriter) await(ctx context.Context, step func()) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		step()
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	return ctx.Err() // a step also returns early when ctx ends
}

// untilStalled calls step, and ends it with fsapi.TimedOut when a whole period has passed without progress.
func (p *pageWriter) untilStalled(ctx context.Context, period time.Duration, step func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- step(ctx) }()
	for {
		before := p.progress.Load()
		select {
		case err := <-result:
			return err
		case <-time.After(period):
		}
		if p.progress.Load() == before {
			return fsapi.Errorf(fsapi.TimedOut, "the server or a drive has accepted nothing from %s for %v", p.r.o.Dir, period)
		}
	}
}

// pageStall is a write-back that has timed out.
type pageStall struct {
	progress uint64 // pageWriter.progress at that time
	err      error
}

// unlessStalled is untilStalled, but fails at once while the stall that an earlier call has met goes on.
func (p *pageWriter) unlessStalled(ctx context.Context, period time.Duration, step func(context.Context) error) error {
	blocked := p.writing.Load() > 0 || len(p.running) > 0
	if last := p.stall.Load(); last != nil && blocked && last.progress == p.progress.Load() {
		return last.err
	}
	err := p.untilStalled(ctx, period, step)
	if err != nil && ctx.Err() == nil {
		p.stall.Store(&pageStall{p.progress.Load(), err})
	}
	return err
}

// mountPoint returns a directory at which the mount or a bind mount of it is visible, or "".
func (p *pageWriter) mountPoint() string {
	table, dev := mountinfo.Table("self"), formatDevice(p.r.state.Dev)
	for _, m := range table {
		if m.Dev != dev {
			continue
		}
		if top, _ := mountinfo.At(table, m.At); top.Dev == dev {
			return m.At
		}
	}
	return ""
}

var errHelperStuck = errors.New("it is stuck, perhaps on a network mount that hangs")

// startHelper returns a helper that has answered. A new process first closes its copies of this one's descriptors, and
// close(2) waits for a network mount that hangs. The write-back must not wait for a drive that it does not need.
func (p *pageWriter) startHelper(ctx context.Context) (*helper, error) {
	if p.starting.Swap(true) {
		return nil, errHelperStuck
	}
	var h *helper
	started := make(chan error, 1)
	go func() {
		var err error
		h, err = startFsyncHelper(ctx)
		p.starting.Store(false)
		started <- err
	}()
	select {
	case err := <-started:
		return h, err
	case <-time.After(helperStartTimeout):
	}
	go func() {
		if <-started == nil {
			h.end()
		}
	}()
	return nil, errHelperStuck
}

// fsyncInHelper has a helper process sync the files, and returns those that it did not reach.
func (p *pageWriter) fsyncInHelper(ctx context.Context, inos []fsapi.Ino) (missed map[fsapi.Ino]bool) {
	missed = make(map[fsapi.Ino]bool, len(inos))
	for _, i := range inos {
		missed[i] = true
	}
	dir := p.mountPoint()
	if dir == "" {
		return missed
	}
	h, err := p.startHelper(ctx)
	if err != nil {
		p.r.log.Debug("the write-back helper did not start", "err", err)
		return missed
	}
	p.helper.Store(uint32(h.cmd.Process.Pid))
	defer p.helper.Store(0)
	defer p.aliases.Clear()
	defer h.end()
	for _, i := range inos {
		name := aliasPrefix + rand.Text()
		p.aliases.Store(name, i)
		result, err := h.fsync(filepath.Join(dir, name))
		if err != nil {
			break
		}
		p.progress.Add(1)
		if result == notOpened {
			continue
		}
		delete(missed, i)
		if result != 0 {
			p.fsyncFailed(i, syscall.Errno(result))
		}
	}
	return missed
}

// fsyncFailed records an error of the helper's fsync. The kernel now counts it as reported, and would let the
// writer's close(2) succeed, so the handles keep it for FLUSH.
func (p *pageWriter) fsyncFailed(i fsapi.Ino, cause syscall.Errno) {
	if cause == syscall.ENOTCONN || cause == syscall.ECONNABORTED { // Write has not seen these pages
		p.r.lost.keep(fsapi.Errorf(fsapi.Lost, "%s was cut off while its open files were being saved: check those files", p.r.o.Dir))
	}
	p.r.files.each(func(_ uint64, f *fileHandle) {
		if f.ino == i && f.mayDirtyPages() {
			f.pageErrno.Store(int32(cause))
		}
	})
}

// invalidate drops the files' pages, which makes the kernel write the dirty ones and wait for them.
func (p *pageWriter) invalidate(ctx context.Context, inos []fsapi.Ino) {
	p.device.RLock()
	defer p.device.RUnlock()
	if len(inos) == 0 || p.closed || ctx.Err() != nil {
		return
	}
	for _, i := range inos {
		if ctx.Err() != nil {
			return
		}
		p.r.inval.k.InodeNotify(uint64(i), 0, 0) // it fails only if the kernel no longer has the file
		p.progress.Add(1)
	}
}

// close waits for running invalidations, and prevents further ones. The connection must have ended.
func (p *pageWriter) close() {
	p.device.Lock()
	defer p.device.Unlock()
	p.closed = true
}

// beginWrite and endWrite bracket a WRITE of cached pages.
func (p *pageWriter) beginWrite() { p.writing.Add(1) }

func (p *pageWriter) endWrite() {
	p.progress.Add(1)
	p.writing.Add(-1)
}

// fromHelper reports whether the helper made a request.
func (p *pageWriter) fromHelper(h *fuse.InHeader) bool { return h.Pid != 0 && h.Pid == p.helper.Load() }

// isAlias reports whether lookupAlias must serve a lookup.
func (p *pageWriter) isAlias(h *fuse.InHeader, name string) bool {
	return strings.HasPrefix(name, aliasPrefix) && p.fromHelper(h)
}

// lookupAlias resolves an alias, and deletes it.
func (p *pageWriter) lookupAlias(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	target, ok := p.aliases.LoadAndDelete(name)
	if !ok {
		return fuse.ENOENT
	}
	file := *h
	file.NodeId = uint64(target.(fsapi.Ino))
	a, err := p.r.attr(cancel, &file, 0)
	if err != nil {
		return errno(err)
	}
	p.r.fillEntry(out, &a, ino(h), name)
	out.SetEntryTimeout(0)
	return fuse.OK
}
