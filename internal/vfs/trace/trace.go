// Package trace wraps a vfs.FS to count and time every call. It exports the totals as metrics, formats an
// access log while the log has a subscriber, and reports each call to the observers of a live.Hub.
//
// Because every call passes through it, the wrapper also delays replies that must wait for something: for other
// mounts to invalidate their caches, or for a confirmation (see FS.beforeReply). It must not know how a call is
// carried out, and it passes the vfs conformance suite unchanged.
package trace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/live"
)

// op identifies a kind of call. It indexes fixed arrays, so that counting needs no lock.
type op uint8

const (
	opLookup op = iota
	opGetattr
	opSetattr
	opAccess
	opReadlink
	opMknod
	opCreate
	opLink
	opUnlink
	opRmdir
	opRename
	opOpen
	opOpendir
	opGetxattr
	opSetxattr
	opListxattr
	opRemovexattr
	opStatfs
	opBatch
	opSyncfs
	opRead
	opWrite
	opTruncate
	opFlush
	opFsync
	opFallocate
	opSeek
	opCopyRange
	opGetlk
	opSetlk
	opReaddir
	opFsyncdir
	opCount
)

var opNames = [opCount]string{
	"lookup", "getattr", "setattr", "access", "readlink", "mknod", "create", "link", "unlink", "rmdir", "rename",
	"open", "opendir", "getxattr", "setxattr", "listxattr", "removexattr", "statfs", "batch", "syncfs", "read", "write",
	"truncate", "flush", "fsync", "fallocate", "lseek", "copy_file_range", "getlk", "setlk", "readdir", "fsyncdir",
}

// Operations returns the names of all traced operations.
func Operations() []string { return slices.Clone(opNames[:]) }

// bounds are the upper bounds of the latency histogram's buckets, in seconds.
var bounds = [...]float64{20e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 100e-3, 250e-3, 1, 5}

// opMetrics holds the counters of one operation.
type opMetrics struct {
	errs    atomic.Uint64
	sum     atomic.Int64 // nanoseconds
	bytes   atomic.Uint64
	buckets [len(bounds) + 1]atomic.Uint64
}

// Log counts and logs the traced calls of all volumes. It implements prometheus.Collector, and is safe for
// concurrent use.
type Log struct {
	ops     [opCount]opMetrics
	hub     live.Hub
	readers atomic.Int32
	mu      sync.Mutex
	subs    map[chan string]struct{} // guarded by mu
}

// NewLog makes an empty log.
func NewLog() *Log { return &Log{subs: map[chan string]struct{}{}} }

// Hub returns the hub that is notified of each call.
func (l *Log) Hub() *live.Hub { return &l.hub }

// Subscribe returns a channel that receives an access log line for every call until stop is called. Lines are
// dropped while the channel is full. The channel is never closed.
func (l *Log) Subscribe() (lines <-chan string, stop func()) {
	ch := make(chan string, 4096)
	l.mu.Lock()
	l.subs[ch] = struct{}{}
	l.mu.Unlock()
	l.readers.Add(1)
	return ch, sync.OnceFunc(func() {
		l.mu.Lock()
		delete(l.subs, ch)
		l.mu.Unlock()
		l.readers.Add(-1)
	})
}

// record counts and logs a call that began at start, and returns its duration.
func (l *Log) record(o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) time.Duration {
	took := time.Since(start)
	f := &l.ops[o]
	f.sum.Add(int64(took))
	f.bytes.Add(uint64(n))
	s := took.Seconds()
	i := 0
	for i < len(bounds) && s > bounds[i] {
		i++
	}
	f.buckets[i].Add(1)
	if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
		f.errs.Add(1)
	}
	if l.readers.Load() > 0 && !virtual(ino) {
		l.write(o, start, took, c, ino, detail, n, err)
	}
	return took
}

// virtual reports whether an inode belongs to the virtual .strake directory. Such calls are not logged: the
// access log is a file there, and its reader would see nothing but its own reads.
func virtual(ino fsapi.Ino) bool { return ino >= fsapi.FirstVirtualIno && ino < fsapi.FirstSnapshotIno }

func (l *Log) write(o op, start time.Time, took time.Duration, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) {
	result := "ok"
	if err != nil {
		result = fsapi.KindOf(err).Error()
	}
	who := "-"
	if c != nil {
		who = fmt.Sprintf("%s:%d:%d", c.Door.Name, c.Uid, c.Gid)
	}
	line := fmt.Sprintf("%s [%s] %s(%d,%q,%d): %s <%.6f>\n",
		start.Format("2006-01-02T15:04:05.000000"), who, opNames[o], ino, detail, n, result, took.Seconds())
	l.mu.Lock()
	defer l.mu.Unlock()
	for ch := range l.subs {
		select {
		case ch <- line:
		default:
		}
	}
}

var (
	durationDesc = prometheus.NewDesc("strake_vfs_op_seconds", "Time that file system calls took.", []string{"op"}, nil)
	errorsDesc   = prometheus.NewDesc("strake_vfs_op_errors_total", "File system calls that failed, but for names not found.", []string{"op"}, nil)
	bytesDesc    = prometheus.NewDesc("strake_vfs_op_bytes_total", "Bytes that reads and writes moved.", []string{"op"}, nil)
)

// Describe implements prometheus.Collector.
func (l *Log) Describe(ch chan<- *prometheus.Desc) {
	ch <- durationDesc
	ch <- errorsDesc
	ch <- bytesDesc
}

// Collect implements prometheus.Collector.
func (l *Log) Collect(ch chan<- prometheus.Metric) {
	for o := range opCount {
		f := &l.ops[o]
		buckets, total := map[float64]uint64{}, uint64(0)
		for i, b := range bounds {
			total += f.buckets[i].Load()
			buckets[b] = total
		}
		total += f.buckets[len(bounds)].Load()
		sum := time.Duration(f.sum.Load()).Seconds()
		ch <- prometheus.MustNewConstHistogram(durationDesc, total, sum, buckets, opNames[o])
		ch <- prometheus.MustNewConstMetric(errorsDesc, prometheus.CounterValue, float64(f.errs.Load()), opNames[o])
		if o == opRead || o == opWrite {
			ch <- prometheus.MustNewConstMetric(bytesDesc, prometheus.CounterValue, float64(f.bytes.Load()), opNames[o])
		}
	}
}

// FS is a vfs.FS that traces its calls. It is safe for concurrent use.
type FS struct {
	vfs.FS
	log                *Log
	confirm            func(ctx context.Context) error // see WithConfirm; may be nil
	awaitInvalidations func(ctx context.Context)       // see WithInvalidationWait; may be nil
	caches             *vfs.Caches
	arriver            vfs.Arriver // if nil, the wrapped FS handles Arrive
	calls              *atomic.Int64
}

// Wrap returns an FS that forwards to fs and records each call in log.
func Wrap(fs vfs.FS, log *Log) *FS {
	return &FS{FS: fs, log: log, caches: &vfs.Caches{}, calls: new(atomic.Int64)}
}

// Calls returns the number of finished calls of this FS and of those derived from it.
func (t *FS) Calls() int64 { return t.calls.Load() }

// record counts a call for Calls, and passes it to Log.record.
func (t *FS) record(o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) time.Duration {
	t.calls.Add(1)
	return t.log.record(o, start, c, ino, detail, n, err)
}

// Caches returns the registry of the kernel caches of all local mounts of this FS and of those derived from it.
// A mutation returns only after these caches reflect it. The exception is a door that has a cache itself: it
// calls vfs.Caches.Await on its own, because only it knows which inodes the kernel has locked during the call.
func (t *FS) Caches() *vfs.Caches { return t.caches }

// WithConfirm returns a copy of t that calls confirm before each reply. If confirm fails, the call returns that
// error although it may have been carried out. Writes are exempt: their reply reveals no state, and their data
// is not durable before a Sync.
func (t *FS) WithConfirm(confirm func(ctx context.Context) error) *FS {
	return &FS{t.FS, t.log, confirm, t.awaitInvalidations, t.caches, t.arriver, t.calls}
}

// WithInvalidationWait returns a copy of t that calls await after each mutation, before the reply. await should block until
// remote clients have invalidated their caches.
func (t *FS) WithInvalidationWait(await func(ctx context.Context)) *FS {
	return &FS{t.FS, t.log, t.confirm, await, t.caches, t.arriver, t.calls}
}

// WithArriver returns a copy of t that forwards Arrive to a.
func (t *FS) WithArriver(a vfs.Arriver) *FS {
	return &FS{t.FS, t.log, t.confirm, t.awaitInvalidations, t.caches, a, t.calls}
}

// Arrive implements vfs.Arriver.
func (t *FS) Arrive(ctx context.Context, a vfs.Arrival) (vfs.Admission, error) {
	if t.arriver != nil {
		return t.arriver.Arrive(ctx, a)
	}
	return vfs.Arrive(ctx, t.FS, a)
}

// Enroll implements vfs.Enroller.
func (t *FS) Enroll(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
	return vfs.Enroll(ctx, t.FS, e)
}

// ReclaimComplete implements vfs.Enroller.
func (t *FS) ReclaimComplete(ctx context.Context, e vfs.Enrollment) error {
	return vfs.ReclaimComplete(ctx, t.FS, e)
}

// Publish waits until all mounts reflect the changes that a door made directly on the wrapped FS. Calls through
// t do this by themselves.
func (t *FS) Publish(ctx context.Context, door string) {
	t.caches.Await(ctx, door)
	if t.awaitInvalidations != nil {
		t.awaitInvalidations(ctx)
	}
}

// mutates reports whether the operation may change state that other clients have cached.
func (o op) mutates() bool {
	switch o {
	case opSetattr, opMknod, opCreate, opLink, opUnlink, opRmdir, opRename, opOpen,
		opSetxattr, opRemovexattr, opBatch, opWrite, opTruncate, opFallocate, opCopyRange:
		return true
	}
	return false
}

// publishes reports whether the operation waits for the kernel caches of local mounts. Waiting would slow
// writes down too much, so the flush or fsync that follows them waits instead.
func (o op) publishes() bool {
	return o == opFlush || o == opFsync || o != opWrite && o != opOpen && o.mutates()
}

// beforeReply runs after a call that ended with err. It waits for local mounts, for remote clients and for the
// confirmation, as far as the operation needs them, and returns the error to report to the caller.
func (t *FS) beforeReply(ctx context.Context, o op, door string, err error) error {
	if o.publishes() && !t.caches.Has(door) {
		t.caches.Await(ctx, door)
	}
	if t.awaitInvalidations != nil && o.mutates() {
		t.awaitInvalidations(ctx)
	}
	if t.confirm == nil || o == opWrite {
		return err
	}
	if cerr := t.confirm(ctx); cerr != nil && !errors.Is(err, fsapi.Lost) { // a loss is reported only once (D6)
		return cerr
	}
	return err
}

var (
	_ vfs.FS          = (*FS)(nil)
	_ vfs.File        = (*file)(nil)
	_ vfs.Combiner    = (*FS)(nil)
	_ vfs.SessionFile = (*file)(nil)
	_ vfs.Dir         = (*dir)(nil)
)

// done finishes a call that began at start: it runs beforeReply, records the call and notifies the observers.
// It returns the error to report to the caller.
func (t *FS) done(ctx context.Context, o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) error {
	err = t.beforeReply(ctx, o, callerOf(c).Door, err)
	took := t.record(o, start, c, ino, detail, n, err)
	if t.log.hub.HasObservers() {
		call := live.Call{Caller: callerOf(c)}
		if o.takesName() {
			call.Name = detail
		}
		t.notify(ctx, o, start, took, ino, n, err, &call)
	}
	return err
}

// TraceCreated traces inodes that were created in bulk, directly on the wrapped FS. No other client can have cached
// them yet, so it waits for no invalidation.
func (t *FS) TraceCreated(ctx context.Context, start time.Time, list []vfs.NewEntry) {
	for i := range list {
		e, o := &list[i], opMknod
		if e.Node.Type == fsapi.TypeRegular {
			o = opCreate
		}
		if took := t.record(o, start, e.Cred, e.Dir, e.Name, 0, nil); t.log.hub.HasObservers() {
			t.notify(ctx, o, start, took, e.Dir, 0, nil, &live.Call{Caller: callerOf(e.Cred), Name: e.Name})
		}
	}
}

// renameDone finishes a rename as done finishes other calls, and reports both names to the observers.
func (t *FS) renameDone(ctx context.Context, start time.Time, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, err error) error {
	err = t.beforeReply(ctx, opRename, callerOf(c).Door, err)
	took := t.record(opRename, start, c, fromDir, from, 0, err)
	if t.log.hub.HasObservers() {
		t.notify(ctx, opRename, start, took, fromDir, 0, err, &live.Call{Caller: callerOf(c), Name: from, ToDir: toDir, To: to})
	}
	return err
}

func callerOf(c *fsapi.Cred) vfs.Caller {
	if c == nil {
		return vfs.Caller{}
	}
	return vfs.Caller{Door: c.Door.Name, Uid: c.Uid, HasUid: true}
}

// takesName reports whether the operation's detail string is the name of a directory entry.
func (o op) takesName() bool {
	switch o {
	case opLookup, opMknod, opCreate, opLink, opUnlink, opRmdir, opRename:
		return true
	}
	return false
}

// notify completes c and passes it to the observers. The caller in ctx takes precedence over c.Caller, which
// may be the user who opened the file.
func (t *FS) notify(ctx context.Context, o op, start time.Time, took time.Duration, ino fsapi.Ino, n int, err error, c *live.Call) {
	if virtual(ino) {
		return
	}
	c.Op, c.Start, c.Took, c.FS, c.Ino, c.Err = opNames[o], start, took, t.FS, ino, err
	switch o {
	case opRead:
		c.Read = int64(n)
	case opWrite, opCopyRange:
		c.Written = int64(n)
	}
	who := vfs.CallerOf(ctx)
	if shown := vfs.DoorDisplayName(c.Caller.Door); who.Door == "" || shown != c.Caller.Door {
		who.Door = shown
	}
	if !who.HasUid {
		who.Uid, who.HasUid = c.Caller.Uid, c.Caller.HasUid
	}
	c.Caller = who
	t.log.hub.Notify(ctx, c)
}

// closeAfterError closes f, if it is not nil, and returns err. An open can succeed and then fail its confirmation.
func closeAfterError(f io.Closer, err error) error {
	if f == nil {
		return err
	}
	return errors.Join(err, f.Close())
}

// Lookup implements vfs.FS.
func (t *FS) Lookup(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Lookup(ctx, c, d, name)
	err = t.done(ctx, opLookup, start, c, d, name, 0, err)
	return a, err
}

// Getattr implements vfs.FS.
func (t *FS) Getattr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Getattr(ctx, ino)
	err = t.done(ctx, opGetattr, start, nil, ino, "", 0, err)
	return a, err
}

// Setattr implements vfs.FS.
func (t *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Setattr(ctx, c, ino, s)
	err = t.done(ctx, opSetattr, start, c, ino, "", 0, err)
	return a, err
}

// Access implements vfs.FS.
func (t *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	start := time.Now()
	err := t.FS.Access(ctx, c, ino, want)
	err = t.done(ctx, opAccess, start, c, ino, "", int(want), err)
	return err
}

// Readlink implements vfs.FS.
func (t *FS) Readlink(ctx context.Context, ino fsapi.Ino) (s string, err error) {
	start := time.Now()
	s, err = t.FS.Readlink(ctx, ino)
	err = t.done(ctx, opReadlink, start, nil, ino, s, 0, err)
	return s, err
}

// Mknod implements vfs.FS.
func (t *FS) Mknod(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string, n vfs.NewNode) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Mknod(ctx, c, d, name, n)
	err = t.done(ctx, opMknod, start, c, d, name, 0, err)
	return a, err
}

// Create implements vfs.FS.
func (t *FS) Create(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	start := time.Now()
	a, f, err := t.FS.Create(ctx, c, d, name, n, flags)
	if err = t.done(ctx, opCreate, start, c, d, name, 0, err); err != nil {
		return a, nil, closeAfterError(f, err)
	}
	return a, newFile(f, t, c), nil
}

// Link implements vfs.FS.
func (t *FS) Link(ctx context.Context, c *fsapi.Cred, ino, d fsapi.Ino, name string) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Link(ctx, c, ino, d, name)
	err = t.done(ctx, opLink, start, c, d, name, 0, err)
	return a, err
}

// Unlink implements vfs.FS.
func (t *FS) Unlink(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Unlink(ctx, c, d, name)
	err = t.done(ctx, opUnlink, start, c, d, name, 0, err)
	return err
}

// Rmdir implements vfs.FS.
func (t *FS) Rmdir(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Rmdir(ctx, c, d, name)
	err = t.done(ctx, opRmdir, start, c, d, name, 0, err)
	return err
}

// Rename implements vfs.FS.
func (t *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	start := time.Now()
	err := t.FS.Rename(ctx, c, fromDir, from, toDir, to, flags)
	err = t.renameDone(ctx, start, c, fromDir, from, toDir, to, err)
	return err
}

// Open implements vfs.FS.
func (t *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	start := time.Now()
	f, err := t.FS.Open(ctx, c, ino, flags)
	if err = t.done(ctx, opOpen, start, c, ino, "", 0, err); err != nil {
		return nil, closeAfterError(f, err)
	}
	return newFile(f, t, c), nil
}

// OpenDir implements vfs.FS.
func (t *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	start := time.Now()
	d, err := t.FS.OpenDir(ctx, c, ino)
	if err = t.done(ctx, opOpendir, start, c, ino, "", 0, err); err != nil {
		return nil, closeAfterError(d, err)
	}
	return &dir{d, ino, t}, nil
}

// Getxattr implements vfs.FS.
func (t *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) (v []byte, err error) {
	start := time.Now()
	v, err = t.FS.Getxattr(ctx, c, ino, name)
	err = t.done(ctx, opGetxattr, start, c, ino, name, len(v), err)
	return v, err
}

// Setxattr implements vfs.FS.
func (t *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	start := time.Now()
	err := t.FS.Setxattr(ctx, c, ino, name, value, flags)
	err = t.done(ctx, opSetxattr, start, c, ino, name, len(value), err)
	return err
}

// Listxattr implements vfs.FS.
func (t *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (l []string, err error) {
	start := time.Now()
	l, err = t.FS.Listxattr(ctx, c, ino)
	err = t.done(ctx, opListxattr, start, c, ino, "", len(l), err)
	return l, err
}

// Removexattr implements vfs.FS.
func (t *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Removexattr(ctx, c, ino, name)
	err = t.done(ctx, opRemovexattr, start, c, ino, name, 0, err)
	return err
}

// Statfs implements vfs.FS.
func (t *FS) Statfs(ctx context.Context, ino fsapi.Ino) (s fsapi.StatFS, err error) {
	start := time.Now()
	s, err = t.FS.Statfs(ctx, ino)
	err = t.done(ctx, opStatfs, start, nil, ino, "", 0, err)
	return s, err
}

// Batch implements vfs.FS.
func (t *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	a, _, err := t.BatchAndSync(ctx, c, ops, 0)
	return a, err
}

// BatchAndSync implements vfs.Combiner.
func (t *FS) BatchAndSync(ctx context.Context, c *fsapi.Cred, ops []vfs.Op, dir fsapi.Ino) (a []fsapi.Attr, synced bool, err error) {
	start := time.Now()
	a, synced, err = vfs.BatchAndSync(ctx, t.FS, c, ops, dir)
	return a, synced, t.batchDone(ctx, start, c, ops, err)
}

// BatchAll implements vfs.GroupCommitter. Every call fails with fsapi.NotSupported if the wrapped FS does not
// implement that interface.
func (t *FS) BatchAll(ctx context.Context, calls []*vfs.BatchCall) {
	start := time.Now()
	fs, ok := t.FS.(vfs.GroupCommitter)
	if ok {
		fs.BatchAll(ctx, calls)
	}
	for _, c := range calls {
		if !ok {
			c.Err = fsapi.Errorf(fsapi.NotSupported, "this volume takes no blind batches")
		}
		c.Err = t.batchDone(ctx, start, c.Cred, c.Ops, c.Err)
	}
}

func (t *FS) batchDone(ctx context.Context, start time.Time, c *fsapi.Cred, ops []vfs.Op, err error) error {
	err = t.beforeReply(ctx, opBatch, callerOf(c).Door, err)
	took := t.record(opBatch, start, c, 0, "", len(ops), err)
	if t.log.hub.HasObservers() && len(ops) > 0 {
		call := batchCall(ops)
		call.Caller = callerOf(c)
		t.notify(ctx, opBatch, start, took, fsapi.RootIno, 0, err, &call)
	}
	return err
}

// LookupXattrs implements vfs.Combiner.
func (t *FS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (a fsapi.Attr, x vfs.Xattrs, err error) {
	start := time.Now()
	a, x, err = vfs.LookupXattrs(ctx, t.FS, c, dir, name, xattrs...)
	return a, x, t.done(ctx, opLookup, start, c, dir, name, 0, err)
}

// OpenAndRead implements vfs.Combiner.
func (t *FS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f vfs.File, n int, err error) {
	start := time.Now()
	f, n, err = vfs.OpenAndRead(ctx, t.FS, c, ino, p, off)
	if err = t.done(ctx, opOpen, start, c, ino, "", 0, err); err != nil {
		return nil, 0, closeAfterError(f, err)
	}
	if n > 0 {
		t.recordIO(ctx, opRead, start, c, ino, off, int64(n), nil)
	}
	return newFile(f, t, c), n, nil
}

// CachedResult implements vfs.FS. Its reply acknowledges a mutation, so it waits as a mutation does.
func (t *FS) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	a, err := t.FS.CachedResult(ctx, r)
	return a, t.beforeReply(ctx, opMknod, "", err)
}

// batchCall summarizes a batch for the observers: by its first rename or link, or else by its first path.
func batchCall(ops []vfs.Op) live.Call {
	if vfs.IsBlind(ops) && len(ops) > 1 {
		ops = ops[1:]
	}
	for i := range ops {
		if o := &ops[i]; o.Kind == vfs.OpRename || o.Kind == vfs.OpLink {
			return live.Call{Name: strings.Trim(o.Path, "/"), ToDir: fsapi.RootIno, To: strings.Trim(o.To, "/")}
		}
	}
	return live.Call{Name: strings.Trim(cmp.Or(ops[0].Path, ops[0].To), "/")}
}

// Syncfs implements vfs.FS.
func (t *FS) Syncfs(ctx context.Context) error {
	start := time.Now()
	err := t.FS.Syncfs(ctx)
	err = t.done(ctx, opSyncfs, start, nil, 0, "", 0, err)
	return err
}

// file is a traced File.
type file struct {
	vfs.File
	fs   *FS
	door string // the door and the user that opened the file
	uid  uint32
}

// TraceWrite traces a write that bypassed this FS. It returns err unchanged.
func (t *FS) TraceWrite(ctx context.Context, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64, err error) error {
	t.recordIO(ctx, opWrite, start, c, ino, off, n, err)
	return err
}

// TraceRead traces a read that another machine makes directly from the drives.
func (t *FS) TraceRead(ctx context.Context, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64) {
	t.recordIO(ctx, opRead, start, c, ino, off, n, nil)
}

func (t *FS) recordIO(ctx context.Context, o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64, err error) {
	took := t.record(o, start, c, ino, "", int(n), err)
	if t.log.hub.HasObservers() {
		t.notify(ctx, o, start, took, ino, int(n), err, &live.Call{Off: off, Caller: callerOf(c)})
	}
}

// WrapFile adds tracing to a file that was opened directly on the wrapped FS.
func (t *FS) WrapFile(f vfs.File, c *fsapi.Cred) vfs.File { return newFile(f, t, c) }

func newFile(f vfs.File, t *FS, c *fsapi.Cred) *file {
	who := callerOf(c)
	return &file{f, t, who.Door, who.Uid}
}

// done finishes a call as FS.done does. Calls on a file carry no credentials, so it reports those of the open.
func (f *file) done(ctx context.Context, o op, start time.Time, off int64, n int, err error) error {
	err = f.fs.beforeReply(ctx, o, f.door, err)
	took := f.fs.record(o, start, nil, f.Ino(), "", n, err)
	if f.fs.log.hub.HasObservers() {
		c := live.Call{Off: off, Caller: vfs.Caller{Door: f.door, Uid: f.uid, HasUid: true}}
		f.fs.notify(ctx, o, start, took, f.Ino(), n, err, &c)
	}
	return err
}

func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	start := time.Now()
	n, err = f.File.ReadAt(ctx, p, off)
	err = f.done(ctx, opRead, start, off, n, err)
	return n, err
}

func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	start := time.Now()
	n, err = f.File.WriteAt(ctx, p, off)
	err = f.done(ctx, opWrite, start, off, n, err)
	return n, err
}

func (f *file) Truncate(ctx context.Context, size int64) error {
	start := time.Now()
	err := f.File.Truncate(ctx, size)
	err = f.done(ctx, opTruncate, start, 0, 0, err)
	return err
}

// Mutate implements vfs.SessionFile.
func (f *file) Mutate(ctx context.Context, m *vfs.Mutation) (n int, off int64, err error) {
	start := time.Now()
	n, off, err = vfs.Mutate(ctx, f.File, m)
	o := [...]op{vfs.MutateWrite: opWrite, vfs.MutateTruncate: opTruncate, vfs.MutateAllocate: opFallocate}[m.Kind]
	return n, off, f.done(ctx, o, start, off, n, err)
}

func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error {
	start := time.Now()
	err := f.File.Flush(ctx, owner)
	err = f.done(ctx, opFlush, start, 0, 0, err)
	return err
}

func (f *file) Sync(ctx context.Context, dataOnly bool) error {
	start := time.Now()
	err := f.File.Sync(ctx, dataOnly)
	err = f.done(ctx, opFsync, start, 0, 0, err)
	return err
}

func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	start := time.Now()
	err := f.File.Allocate(ctx, mode, off, n)
	err = f.done(ctx, opFallocate, start, off, 0, err)
	return err
}

func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	start := time.Now()
	at, err := f.File.Seek(ctx, off, hole)
	err = f.done(ctx, opSeek, start, off, 0, err)
	return at, err
}

// CopyRange unwraps dst, because the wrapped FS accepts only its own type of file. The call is traced as a
// write to dst.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	start := time.Now()
	written := f
	if d, ok := dst.(*file); ok {
		written, dst = d, d.File
	}
	n, err := f.File.CopyRange(ctx, off, dst, dstOff, n)
	err = written.done(ctx, opCopyRange, start, dstOff, int(n), err)
	return n, err
}

func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	start := time.Now()
	l, err := f.File.GetLock(ctx, l)
	err = f.done(ctx, opGetlk, start, 0, 0, err)
	return l, err
}

func (f *file) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	start := time.Now()
	err := f.File.SetLock(ctx, l, wait)
	err = f.done(ctx, opSetlk, start, 0, 0, err)
	return err
}

// dir is a traced Dir.
type dir struct {
	vfs.Dir
	ino fsapi.Ino
	fs  *FS
}

func (d *dir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	start := time.Now()
	n := 0
	err := d.Dir.Read(ctx, cookie, attrs, func(e fsapi.Dirent) bool { n++; return fn(e) })
	err = d.fs.done(ctx, opReaddir, start, nil, d.ino, "", n, err)
	return err
}

func (d *dir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	start := time.Now()
	n := 0
	err := d.Dir.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, value []byte) bool { n++; return fn(e, value) })
	err = d.fs.done(ctx, opReaddir, start, nil, d.ino, "", n, err)
	return err
}

func (d *dir) Sync(ctx context.Context) error {
	start := time.Now()
	err := d.Dir.Sync(ctx)
	err = d.fs.done(ctx, opFsyncdir, start, nil, d.ino, "", 0, err)
	return err
}

// HardLinks implements vfs.LinkLister. It returns fsapi.NotSupported if the wrapped FS does not.
func (t *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	if l, ok := t.FS.(vfs.LinkLister); ok {
		return l.HardLinks(ctx, ino)
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "this volume does not list the names of a file")
}
