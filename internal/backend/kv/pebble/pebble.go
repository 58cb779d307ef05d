// Package pebble is the kv engine of a single machine: a Pebble database whose write-ahead log (WAL) is the log of batches.
//
// It owns: the database directory, the kv.Store over Pebble, the adapter from osfs to Pebble's vfs, and the guard that
// isolates Pebble from disk errors. It must not know transactions, nor what keys mean.
//
// Goroutines: Pebble's own, one that waits for the readers of a replaced database, and one that compacts while the disk
// is nearly full. Close waits for them.
//
// Failure. Pebble panics or exits, with locks held, if a write to its WAL or manifest fails. So guardFS hides such
// errors: it freezes the directory in the state that a crash would leave, and drops all later writes. Apply and Sync
// return the error. Reads continue from memory and the existing files.
//
// Recovery is crash recovery within the process. A second instance opens the directory, which flushes the WALs into new
// tables, and the missing batches are replayed. Once they are durable, the new instance replaces the frozen one, which
// closes after its last reader. Obsolete tables are kept until then.
//
// Damage. A checksum error or an unreadable sector is reported in kv.Stats and by an empty file DAMAGED in the directory. A repair
// fills DIR.new from a copy, renames DIR to DIR.before-repair and DIR.new to DIR, and opens that as in a recovery.
package pebble

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Defaults of Options, in bytes.
const (
	DefaultCacheBytes    = 64 << 20
	DefaultMemTableBytes = 32 << 20
)

// Options configures an engine. FS and Dir are required.
type Options struct {
	// FS contains Dir, the engine's private directory, which is created if necessary.
	FS  osfs.FS
	Dir string
	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Rand jitters retries: a number below n. Nil is the runtime's source.
	Rand func(n int64) int64
	// CacheBytes bounds the cache of uncompressed blocks.
	CacheBytes int64
	// MemTableBytes is the size of one memtable. Up to memTables of them are
	// in memory while the disk is slower than the writers. Each has a log of its
	// size on the disk. 0: DefaultMemTableBytes, or less for a small database and on a disk that
	// is small or nearly full.
	MemTableBytes int64
	// MaxMemTableBytes overrides DefaultMemTableBytes on machines with little memory.
	MaxMemTableBytes int64
	// TailBytes is as in kv.Config.
	TailBytes int64
	// Log receives messages for operators; nil is slog.Default.
	Log *slog.Logger

	diskUnit  int64 // the largest memtable that suits the disk, in bytes; 0 if MemTableBytes was given
	openFiles int   // the store's share of the descriptors
}

func (o *Options) setDefaults() {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.CacheBytes = cmp.Or(o.CacheBytes, DefaultCacheBytes)
	o.TailBytes = cmp.Or(o.TailBytes, kv.DefaultTailBytes)
	o.Log = cmp.Or(o.Log, slog.Default())
}

// smallMemTableBytes is the size of a memtable in a new database.
const smallMemTableBytes = 8 << 20

// sizeForDisk derives MemTableBytes, if unset, from the disk's capacity and free space, and from the size of the database.
// Large memtables save compactions of a large database, and only cost memory in a small one. Pebble cannot resize them
// while it is open.
func (o *Options) sizeForDisk(fs vfs.FS) {
	if o.MemTableBytes != 0 {
		return
	}
	o.diskUnit = cmp.Or(o.MaxMemTableBytes, DefaultMemTableBytes)
	if u, err := fs.GetDiskUsage(o.Dir); err == nil && u.TotalBytes > 0 {
		unit := osfs.Capacity{Total: int64(u.TotalBytes)}.Unit()
		o.diskUnit = max(min(o.diskUnit, unit, int64(u.AvailBytes/16)), osfs.MinUnit)
	}
	var need int64
	names, _ := fs.List(o.Dir) // opening the database reports the error
	for _, name := range names {
		if need < o.diskUnit && isTable(name) {
			if info, err := fs.Stat(fs.PathJoin(o.Dir, name)); err == nil {
				need += info.Size() / 4
			}
		}
	}
	o.MemTableBytes = min(o.diskUnit, max(need, smallMemTableBytes))
}

// Open opens or creates the engine in o.Dir and recovers every durable batch. It returns fsapi.Busy if the directory is
// in use, and fsapi.Corrupt if it is damaged.
func Open(o Options) (kv.Engine, error) {
	o.setDefaults()
	if err := makeDir(o.FS, o.Dir); err != nil {
		return nil, fsapi.Wrap(errKind(err), err, "kv: make directory "+o.Dir)
	}
	return open(o, fsAdapter{o.FS})
}

// makeDir creates dir and syncs all of its ancestors. It syncs even if dir exists, because an earlier process may have
// crashed before doing so.
func makeDir(fs osfs.FS, dir string) error {
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for d, up := dir, path.Dir(dir); up != d; d, up = up, path.Dir(up) {
		if err := fs.SyncDir(up); err != nil && !errors.Is(err, os.ErrPermission) {
			return err
		}
	}
	return nil
}

// open is Open on a Pebble vfs.FS.
func open(o Options, fs vfs.FS) (kv.Engine, error) {
	base, err := newStore(o, fs)
	if err != nil {
		return nil, err
	}
	s := &walStore{store: base}
	s.trackDamage()
	e, err := s.startEngine()
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return e, nil
}

// startEngine opens the database and starts the transaction layer, with a history read from the WALs.
func (s *walStore) startEngine() (kv.Engine, error) {
	o := &s.o
	if err := checkMarker(s.fs, o.Dir); err != nil {
		return nil, err
	}
	logs, err := readLogs(s.fs, o.Dir, o.TailBytes)
	if err != nil {
		return nil, loadError(o.Dir, err)
	}
	if err := s.checkGap(logs.runStart); err != nil {
		return nil, err
	}
	recovered := logs.batches
	if err := s.open(); err != nil {
		return nil, err
	}
	c := kv.Config{TailBytes: o.TailBytes, Clock: o.Clock, Rand: o.Rand}
	if c.Last, err = s.cur.Load().position(); err != nil {
		return nil, loadError(o.Dir, err)
	}
	// Pebble may have dropped a torn tail that readLogs accepted, or may contain batches whose WAL is gone.
	for len(recovered) > 0 && recovered[len(recovered)-1].Seq > c.Last.Seq {
		recovered = recovered[:len(recovered)-1]
	}
	if n := len(recovered); n > 0 && recovered[n-1].Seq == c.Last.Seq {
		c.Recovered, c.BeforeRecovered = recovered, logs.before
	}
	e, err := kv.NewEngine(s, c)
	return e, fsapi.Wrap(errKind(err), err, "kv: open "+o.Dir)
}

// lockDir locks dir, or returns fsapi.Busy if another process has.
func lockDir(dir string, fs vfs.FS) (io.Closer, error) {
	lock, err := fs.Lock(fs.PathJoin(dir, lockName))
	if errors.Is(err, syscall.EWOULDBLOCK) || errors.Is(err, syscall.EAGAIN) {
		return nil, fsapi.Errorf(fsapi.Busy, "kv: %s is in use by another process: %w", dir, err)
	}
	if err != nil {
		return nil, openError(dir, err)
	}
	return lock, nil
}

// lockName is the file that Pebble locks, in its directory.
const lockName = "LOCK"

// Pebble's markers are empty files whose names record current state. The manifest marker names the current manifest.
const (
	markerPrefix   = "marker."
	manifestMarker = "marker.manifest."
)

// checkMarker returns fsapi.Corrupt if dir has tables but no manifest marker. Pebble would create an empty database and
// delete them.
func checkMarker(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return loadError(dir, err)
	}
	table := ""
	for _, name := range names {
		if strings.HasPrefix(name, manifestMarker) {
			return nil
		}
		if isTable(name) {
			table = name
		}
	}
	if table == "" {
		return nil
	}
	return fsapi.Errorf(fsapi.Corrupt, "kv: %s holds %s but no %s* file, which names the current manifest: restore the directory, or rebuild it from the drives", dir, table, manifestMarker)
}

func openError(dir string, err error) error {
	return fsapi.Wrap(errKind(err), err, "kv: open "+dir)
}

// loadError is openError for a read at a start. Pebble reports much damage as plain errors, so one that did not come from the
// operating system is fsapi.Corrupt, like a missing file or a bad sector.
func loadError(dir string, err error) error {
	var errno syscall.Errno
	if fsapi.IsDamage(err) || fsapi.KindOf(err) == fsapi.Other && !errors.As(err, &errno) {
		return fsapi.Wrap(fsapi.Corrupt, err, "kv: open "+dir)
	}
	return openError(dir, err)
}

// errKind classifies an error of the file system or of Pebble.
func errKind(err error) fsapi.Kind {
	switch {
	case fsapi.KindOf(err) != fsapi.Other:
		return fsapi.KindOf(err)
	case pebble.IsCorruptionError(err), errors.Is(err, record.ErrInvalidChunk), errors.Is(err, record.ErrZeroedChunk):
		return fsapi.Corrupt
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fsapi.NoSpace
	}
	return fsapi.IO
}

// options tunes Pebble for two cores, bounded memory, and small values with an occasional journal frame.
func (d *database) options(o Options, cache *pebble.Cache) *pebble.Options {
	po := &pebble.Options{
		FS:                 d.guard,
		FormatMajorVersion: pebble.FormatValueSeparation,
		Merger:             counterMerger(),
		Logger:             logger{d},
		Cache:              cache,
		MemTableSize:       uint64(o.MemTableBytes),
		// Admit stalls writers instead, because it can report errors and be cancelled.
		MemTableStopWritesThreshold: 64,
		L0StopWritesThreshold:       1 << 20,
		L0CompactionThreshold:       4,
		LBaseMaxBytes:               max(64<<20, 2*o.MemTableBytes),
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		MaxOpenFiles:                o.openFiles,
		BytesPerSync:                512 << 10,
		// Shortens the final sync of a WAL, which runs under Pebble's locks.
		WALBytesPerSync: 512 << 10,
	}
	po.TargetFileSizes[0] = 4 << 20
	if o.diskUnit > 0 { // a compaction needs free space for everything that it rewrites
		po.LBaseMaxBytes, po.TargetFileSizes[0] = 2*o.diskUnit, o.diskUnit/8
	}
	for i := range po.Levels {
		po.Levels[i].BlockSize = 8 << 10
		po.Levels[i].IndexBlockSize = 32 << 10
		po.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	po.EventListener = d.eventListener()
	return po
}

// logger adapts slog to Pebble. Fatalf freezes the guard instead of exiting.
type logger struct{ d *database }

var _ pebble.Logger = logger{}

func (l logger) Infof(string, ...any) {}

func (l logger) Errorf(format string, args ...any) {
	l.d.log.Warn("metadata store", "dir", l.d.dir, "msg", fsapi.Errorf(fsapi.IO, format, args...).Error())
}

func (l logger) Fatalf(format string, args ...any) {
	l.d.guard.fail(fsapi.Errorf(fsapi.IO, "kv: "+format, args...))
}
