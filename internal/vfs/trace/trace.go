// Package trace is a decorator of vfs.FS that counts and times every call, writes
// them to an access log while somebody reads it, and tells those who watch what
// happens now (package live).
//
// It owns: the figures and lines about calls. It must not know what a call
// does; it passes the vfs conformance suite unchanged.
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

// op numbers the calls, for tables without locks.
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

// Operations are the names of all calls that are told of.
func Operations() []string { return slices.Clone(opNames[:]) }

// bounds of the latency histogram, in seconds.
var bounds = [...]float64{20e-6, 50e-6, 100e-6, 250e-6, 500e-6, 1e-3, 2.5e-3, 5e-3, 10e-3, 25e-3, 50e-3, 100e-3, 250e-3, 1, 5}

// figures of one call. All atomic.
type figures struct {
	errs    atomic.Uint64
	sum     atomic.Int64 // nanoseconds
	bytes   atomic.Uint64
	buckets [len(bounds) + 1]atomic.Uint64
}

// Log is where traced calls of all volumes are counted and logged. Safe for
// concurrent use. It is a prometheus.Collector.
type Log struct {
	ops     [opCount]figures
	hub     live.Hub
	readers atomic.Int32
	mu      sync.Mutex
	subs    map[chan string]struct{} // guarded by mu
}

// NewLog makes an empty log.
func NewLog() *Log { return &Log{subs: map[chan string]struct{}{}} }

// Hub has those who are told of each call.
func (l *Log) Hub() *live.Hub { return &l.hub }

// Subscribe gets a line for every call from now on; lines that a slow reader
// does not take are dropped. stop ends it.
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

// done counts a call that began at start, and returns what it took.
func (l *Log) done(o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) time.Duration {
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

// virtual reports whether an inode is one of .strake itself: who reads the log there
// would read of nothing but that.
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
	line := fmt.Sprintf("%s [%s] %s(%d,%q,%d): %s <%.6f>\n", start.Format("2006-01-02T15:04:05.000000"), who, opNames[o], ino, detail, n, result, took.Seconds())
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

// Describe is of prometheus.Collector.
func (l *Log) Describe(ch chan<- *prometheus.Desc) {
	ch <- durationDesc
	ch <- errorsDesc
	ch <- bytesDesc
}

// Collect is of prometheus.Collector.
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

// FS is a traced FS.
type FS struct {
	vfs.FS
	log     *Log
	confirm func(ctx context.Context) error // nil: answers need none
	settle  func(ctx context.Context)       // nil: nobody must hear of changes
	caches  *vfs.Caches
	arriver vfs.Arriver // nil: that is left to the traced FS
	calls   *atomic.Int64
}

// Wrap traces fs into log.
func Wrap(fs vfs.FS, log *Log) *FS {
	return &FS{FS: fs, log: log, caches: &vfs.Caches{}, calls: new(atomic.Int64)}
}

// Calls counts the finished calls of this FS, and of the ones derived from it.
func (t *FS) Calls() int64 { return t.calls.Load() }

// Caches are those of the mounts of this FS, and of the ones derived from it. A call that changes something returns after
// they show the change, unless its door has a cache itself: such a door calls vfs.Caches.Await, as only it knows what
// the kernel has locked meanwhile.
func (t *FS) Caches() *vfs.Caches { return t.caches }

// Confirming is the same FS where no call answers before confirm has returned. An error of confirm
// is that of the call, which may have been carried out. Writes are left out: they say nothing, and
// what they wrote is not durable before a Sync.
func (t *FS) Confirming(confirm func(ctx context.Context) error) *FS {
	return &FS{t.FS, t.log, confirm, t.settle, t.caches, t.arriver, t.calls}
}

// Settling is the same FS where calls that change something answer after settle has returned.
func (t *FS) Settling(settle func(ctx context.Context)) *FS {
	return &FS{t.FS, t.log, t.confirm, settle, t.caches, t.arriver, t.calls}
}

// ArrivingAt is the same FS where a answers Arrive.
func (t *FS) ArrivingAt(a vfs.Arriver) *FS {
	return &FS{t.FS, t.log, t.confirm, t.settle, t.caches, a, t.calls}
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

// Publish returns when all mounts show what a door has changed below this FS, as a call of this FS would.
func (t *FS) Publish(ctx context.Context, door string) {
	t.caches.Await(ctx, door)
	if t.settle != nil {
		t.settle(ctx)
	}
}

// changes reports whether a call changes what others may know.
func (o op) changes() bool {
	switch o {
	case opSetattr, opMknod, opCreate, opLink, opUnlink, opRmdir, opRename, opOpen, opSetxattr, opRemovexattr, opBatch, opWrite, opTruncate, opFallocate, opCopyRange:
		return true
	}
	return false
}

// publishes reports whether a call waits for the caches of mounts. Writes would be slowed down too much: the call that
// ends them waits.
func (o op) publishes() bool {
	return o == opFlush || o == opFsync || o != opWrite && o != opOpen && o.changes()
}

// confirmed is the error of a call that a door made.
func (t *FS) confirmed(ctx context.Context, o op, door string, err error) error {
	if o.publishes() && !t.caches.Has(door) {
		t.caches.Await(ctx, door)
	}
	if t.settle != nil && o.changes() {
		t.settle(ctx)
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

// done counts a call that began at start, and tells those who watch. It returns the call's error.
func (t *FS) done(ctx context.Context, o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, detail string, n int, err error) error {
	err = t.confirmed(ctx, o, callerOf(c).Door, err)
	t.calls.Add(1)
	took := t.log.done(o, start, c, ino, detail, n, err)
	if t.log.hub.Wanted() {
		call := live.Call{Caller: callerOf(c)}
		if o.names() {
			call.Name = detail
		}
		t.tell(ctx, o, start, took, ino, n, err, &call)
	}
	return err
}

// Made counts inodes that were made below this FS, all at once. Nobody else can know them yet.
func (t *FS) Made(ctx context.Context, start time.Time, list []vfs.NewEntry) {
	for i := range list {
		e, o := &list[i], opMknod
		if e.Node.Type == fsapi.TypeRegular {
			o = opCreate
		}
		if took := t.log.done(o, start, e.Cred, e.Dir, e.Name, 0, nil); t.log.hub.Wanted() {
			t.tell(ctx, o, start, took, e.Dir, 0, nil, &live.Call{Caller: callerOf(e.Cred), Name: e.Name})
		}
	}
}

func (t *FS) renamed(ctx context.Context, start time.Time, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, err error) error {
	err = t.confirmed(ctx, opRename, callerOf(c).Door, err)
	took := t.log.done(opRename, start, c, fromDir, from, 0, err)
	if t.log.hub.Wanted() {
		t.tell(ctx, opRename, start, took, fromDir, 0, err, &live.Call{Caller: callerOf(c), Name: from, ToDir: toDir, To: to})
	}
	return err
}

func callerOf(c *fsapi.Cred) vfs.Caller {
	if c == nil {
		return vfs.Caller{}
	}
	return vfs.Caller{Door: c.Door.Name, Uid: c.Uid, HasUid: true}
}

// names reports whether the detail of a call is a name in the directory it is about.
func (o op) names() bool {
	switch o {
	case opLookup, opMknod, opCreate, opLink, opUnlink, opRmdir, opRename:
		return true
	}
	return false
}

// tell tells those who watch of a call. What the context says of the caller counts for more
// than what c has, which may be of who opened the file.
func (t *FS) tell(ctx context.Context, o op, start time.Time, took time.Duration, ino fsapi.Ino, n int, err error, c *live.Call) {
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
	t.log.hub.Tell(ctx, c)
}

// unopened closes what was opened, if anything was, as the call has an error all the same.
func unopened(f io.Closer, err error) error {
	if f == nil {
		return err
	}
	return errors.Join(err, f.Close())
}

// Lookup and the methods below are those of vfs.FS.
func (t *FS) Lookup(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Lookup(ctx, c, d, name)
	err = t.done(ctx, opLookup, start, c, d, name, 0, err)
	return a, err
}

// Getattr is of vfs.FS.
func (t *FS) Getattr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Getattr(ctx, ino)
	err = t.done(ctx, opGetattr, start, nil, ino, "", 0, err)
	return a, err
}

// Setattr is of vfs.FS.
func (t *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Setattr(ctx, c, ino, s)
	err = t.done(ctx, opSetattr, start, c, ino, "", 0, err)
	return a, err
}

// Access is of vfs.FS.
func (t *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	start := time.Now()
	err := t.FS.Access(ctx, c, ino, want)
	err = t.done(ctx, opAccess, start, c, ino, "", int(want), err)
	return err
}

// Readlink is of vfs.FS.
func (t *FS) Readlink(ctx context.Context, ino fsapi.Ino) (s string, err error) {
	start := time.Now()
	s, err = t.FS.Readlink(ctx, ino)
	err = t.done(ctx, opReadlink, start, nil, ino, s, 0, err)
	return s, err
}

// Mknod is of vfs.FS.
func (t *FS) Mknod(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string, n vfs.NewNode) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Mknod(ctx, c, d, name, n)
	err = t.done(ctx, opMknod, start, c, d, name, 0, err)
	return a, err
}

// Create is of vfs.FS.
func (t *FS) Create(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	start := time.Now()
	a, f, err := t.FS.Create(ctx, c, d, name, n, flags)
	if err = t.done(ctx, opCreate, start, c, d, name, 0, err); err != nil {
		return a, nil, unopened(f, err)
	}
	return a, newFile(f, t, c), nil
}

// Link is of vfs.FS.
func (t *FS) Link(ctx context.Context, c *fsapi.Cred, ino, d fsapi.Ino, name string) (a fsapi.Attr, err error) {
	start := time.Now()
	a, err = t.FS.Link(ctx, c, ino, d, name)
	err = t.done(ctx, opLink, start, c, d, name, 0, err)
	return a, err
}

// Unlink is of vfs.FS.
func (t *FS) Unlink(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Unlink(ctx, c, d, name)
	err = t.done(ctx, opUnlink, start, c, d, name, 0, err)
	return err
}

// Rmdir is of vfs.FS.
func (t *FS) Rmdir(ctx context.Context, c *fsapi.Cred, d fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Rmdir(ctx, c, d, name)
	err = t.done(ctx, opRmdir, start, c, d, name, 0, err)
	return err
}

// Rename is of vfs.FS.
func (t *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	start := time.Now()
	err := t.FS.Rename(ctx, c, fromDir, from, toDir, to, flags)
	err = t.renamed(ctx, start, c, fromDir, from, toDir, to, err)
	return err
}

// Open is of vfs.FS.
func (t *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	start := time.Now()
	f, err := t.FS.Open(ctx, c, ino, flags)
	if err = t.done(ctx, opOpen, start, c, ino, "", 0, err); err != nil {
		return nil, unopened(f, err)
	}
	return newFile(f, t, c), nil
}

// OpenDir is of vfs.FS.
func (t *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	start := time.Now()
	d, err := t.FS.OpenDir(ctx, c, ino)
	if err = t.done(ctx, opOpendir, start, c, ino, "", 0, err); err != nil {
		return nil, unopened(d, err)
	}
	return &dir{d, ino, t}, nil
}

// Getxattr is of vfs.FS.
func (t *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) (v []byte, err error) {
	start := time.Now()
	v, err = t.FS.Getxattr(ctx, c, ino, name)
	err = t.done(ctx, opGetxattr, start, c, ino, name, len(v), err)
	return v, err
}

// Setxattr is of vfs.FS.
func (t *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	start := time.Now()
	err := t.FS.Setxattr(ctx, c, ino, name, value, flags)
	err = t.done(ctx, opSetxattr, start, c, ino, name, len(value), err)
	return err
}

// Listxattr is of vfs.FS.
func (t *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (l []string, err error) {
	start := time.Now()
	l, err = t.FS.Listxattr(ctx, c, ino)
	err = t.done(ctx, opListxattr, start, c, ino, "", len(l), err)
	return l, err
}

// Removexattr is of vfs.FS.
func (t *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	start := time.Now()
	err := t.FS.Removexattr(ctx, c, ino, name)
	err = t.done(ctx, opRemovexattr, start, c, ino, name, 0, err)
	return err
}

// Statfs is of vfs.FS.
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

// BatchAll implements vfs.GroupCommitter. It refuses the batches if the FS below is none.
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
	err = t.confirmed(ctx, opBatch, callerOf(c).Door, err)
	t.calls.Add(1)
	took := t.log.done(opBatch, start, c, 0, "", len(ops), err)
	if t.log.hub.Wanted() && len(ops) > 0 {
		call := batchCall(ops)
		call.Caller = callerOf(c)
		t.tell(ctx, opBatch, start, took, fsapi.RootIno, 0, err, &call)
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
		return nil, 0, unopened(f, err)
	}
	if n > 0 {
		t.moved(ctx, opRead, start, c, ino, off, int64(n), nil)
	}
	return newFile(f, t, c), n, nil
}

// CachedResult implements vfs.FS. It acknowledges a change, and so waits as one does.
func (t *FS) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	a, err := t.FS.CachedResult(ctx, r)
	return a, t.confirmed(ctx, opMknod, "", err)
}

// batchCall names what a batch is about: what it moves into place, or else its first path.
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

// Syncfs is of vfs.FS.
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
	door string // that opened it, and for whom
	uid  uint32
}

// Wrote traces a write to a file of the FS below that was made in another way. It returns the call's error.
func (t *FS) Wrote(ctx context.Context, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64, err error) error {
	t.moved(ctx, opWrite, start, c, ino, off, n, err)
	return err
}

// Located traces a read of a file of the FS below that another machine makes from the drives.
func (t *FS) Located(ctx context.Context, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64) {
	t.moved(ctx, opRead, start, c, ino, off, n, nil)
}

func (t *FS) moved(ctx context.Context, o op, start time.Time, c *fsapi.Cred, ino fsapi.Ino, off, n int64, err error) {
	took := t.log.done(o, start, c, ino, "", int(n), err)
	if t.log.hub.Wanted() {
		t.tell(ctx, o, start, took, ino, int(n), err, &live.Call{Off: off, Caller: callerOf(c)})
	}
}

// Opened traces a file of the FS below that was opened in another way.
func (t *FS) Opened(f vfs.File, c *fsapi.Cred) vfs.File { return newFile(f, t, c) }

func newFile(f vfs.File, t *FS, c *fsapi.Cred) *file {
	who := callerOf(c)
	return &file{f, t, who.Door, who.Uid}
}

// done is FS.done for a call that has no credentials of its own.
func (f *file) done(ctx context.Context, o op, start time.Time, off int64, n int, err error) error {
	err = f.fs.confirmed(ctx, o, f.door, err)
	took := f.fs.log.done(o, start, nil, f.Ino(), "", n, err)
	if f.fs.log.hub.Wanted() {
		c := live.Call{Off: off, Caller: vfs.Caller{Door: f.door, Uid: f.uid, HasUid: true}}
		f.fs.tell(ctx, o, start, took, f.Ino(), n, err, &c)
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

// CopyRange hands the FS below its own kind of file.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	start := time.Now()
	if d, ok := dst.(*file); ok {
		dst = d.File
	}
	n, err := f.File.CopyRange(ctx, off, dst, dstOff, n)
	err = f.done(ctx, opCopyRange, start, off, int(n), err)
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

// HardLinks implements vfs.LinkLister: fsapi.NotSupported if the traced FS is none.
func (t *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	if l, ok := t.FS.(vfs.LinkLister); ok {
		return l.HardLinks(ctx, ino)
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "this volume does not list the names of a file")
}
