package raft

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	etcd "go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Sizes of log files, in bytes.
const (
	maxLogFileBytes = 32 << 20 // size at which the log rotates
	// zeroFillBytes is how far a file is zero-filled ahead of the writer. Appends then leave the file size unchanged, so a
	// sync writes no file system metadata.
	zeroFillBytes = 256 << 10
)

// raftLog is the on-disk Raft log. An entry becomes readable only once it is durable. One goroutine writes; reads may
// be concurrent.
//
// It does not use Pebble, which would soon rewrite each entry into tables and which exits on a failed write. Here a
// failed write returns an error, truncation deletes whole files, and there is no background work.
type raftLog struct {
	fs          osfs.FS
	dir         string
	rotateBytes int64 // file size at which the log rotates
	cacheLimit  int64 // bytes of recent entries kept in memory for up-to-date followers

	// Owned by the writer.
	buf        []byte
	spans      []span
	marker     logMarker
	end        int64 // durable length of the last file
	fileSize   int64 // of the last file, including the zero fill
	mustRotate bool  // a write failed, so the bytes after end are undefined

	damagedOnDisk atomic.Bool // a damaged file has left files, but is not durably removed

	mu          sync.Mutex
	state       logState    // as it is on disk; guarded by mu
	base        uint64      // index of the entry before slots[0]; guarded by mu
	slots       []entrySlot // guarded by mu
	files       []*logFile  // oldest first; the last is being written; guarded by mu
	dataBytes   int64       // of all slots; guarded by mu
	firstCached int         // slots from here on have their entry in memory; guarded by mu
	cachedBytes int64       // guarded by mu
}

// entrySlot is the in-memory index record of one entry.
type entrySlot struct {
	term  uint64
	off   int64
	file  *logFile
	entry *pb.Entry // nil if not cached
	len   uint32
	crc   uint32 // of the data
	typ   pb.EntryType
}

// logFile is an open file of the log. The last one to release it closes it.
type logFile struct {
	osfs.File
	number  uint64
	refs    atomic.Int32
	durable atomic.Int64 // bytes of the header and the valid frames
	damaged atomic.Bool  // set by a scrub
}

func (f *logFile) release() {
	if f.refs.Add(-1) == 0 {
		_ = f.Close() // it was only read, or everything in it was synced
	}
}

func (l *raftLog) filePath(number uint64) string {
	return path.Join(l.dir, fmt.Sprintf("%016x.log", number))
}

// createLog creates a log in the existing directory dir. It returns fsapi.Exist if there already is one.
func createLog(fsys osfs.FS, dir string, s logState) error {
	old, err := openLog(fsys, dir)
	if err == nil {
		old.close()
		return fsapi.Errorf(fsapi.Exist, "kv: %s holds a Raft log", dir)
	}
	if fsapi.KindOf(err) != fsapi.NotExist {
		return err
	}
	l := &raftLog{fs: fsys, dir: dir, state: s, base: s.compacted.index}
	defer l.close()
	return l.rotate()
}

// openLog replays the log in dir and starts a new file. It returns fsapi.NotExist if there is no log.
func openLog(fsys osfs.FS, dir string) (*raftLog, error) {
	l := &raftLog{fs: fsys, dir: dir, rotateBytes: maxLogFileBytes, cacheLimit: DefaultBufferBytes / 4}
	numbers, err := l.listFiles()
	if err != nil {
		return nil, err
	}
	if len(numbers) == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "kv: %s holds no Raft log", dir)
	}
	// A crash during truncation can leave stray old files. Use only the last consecutive run.
	from := len(numbers) - 1
	for from > 0 && numbers[from-1] == numbers[from]-1 {
		from--
	}
	err = l.replayFiles(numbers[from:])
	if err == nil {
		err = l.rotate()
	}
	if err == nil {
		err = l.removeObsoleteFiles()
	}
	for _, n := range numbers[:from] {
		if err == nil {
			err = diskError(l.fs.Remove(l.filePath(n)), "remove "+l.filePath(n))
		}
	}
	if err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// listFiles returns the numbers of the log files in ascending order, and loads the marker.
func (l *raftLog) listFiles() (numbers []uint64, err error) {
	names, err := l.fs.ReadDir(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, diskError(err, "list "+l.dir)
	}
	l.marker = findLogMarker(names)
	for _, name := range names {
		digits, ok := strings.CutSuffix(name, ".log")
		n, err := strconv.ParseUint(digits, 16, 64)
		if ok && err == nil && len(digits) == 16 {
			numbers = append(numbers, n)
		}
	}
	return numbers, nil
}

func diskError(err error, what string) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(errKind(err), err, "kv: "+what)
}

// errKind classifies an error of the file system or of a connection.
func errKind(err error) fsapi.Kind {
	switch k := fsapi.KindOf(err); {
	case k != fsapi.Other:
		return k
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fsapi.NoSpace
	}
	return fsapi.IO
}

// replayFiles rebuilds the index. Each header gives the valid length of the previous file; the last file is valid up to
// its last complete frame.
func (l *raftLog) replayFiles(numbers []uint64) error {
	var data []byte // the previous file
	for i, n := range numbers {
		next, f, err := l.readFile(n)
		if err != nil {
			return err
		}
		h, err := decodeHeader(next)
		last := i == len(numbers)-1
		if fsapi.KindOf(err) == fsapi.Corrupt && last && findFrame(next, headerLen) < 0 {
			f.release() // a crash interrupted its creation
			break
		}
		if err == nil && h.number != n {
			err = fsapi.Errorf(fsapi.Corrupt, "kv: its header has file number %d", h.number)
		}
		if err == nil && i > 0 {
			err = l.replayFrames(data, h.prevLength)
		}
		if err != nil {
			f.release()
			return fsapi.Wrap(fsapi.KindOf(err), err, "kv: read "+l.filePath(n))
		}
		l.files = append(l.files, f)
		data = next
	}
	if len(l.files) == 0 {
		return fsapi.Errorf(fsapi.NotExist, "kv: the log in %s was never initialized", l.dir)
	}
	if err := l.replayFrames(data, -1); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "kv: read "+l.filePath(l.files[len(l.files)-1].number))
	}
	if err := l.marker.check(l.files[len(l.files)-1].number, data, l.end); err != nil {
		return err
	}
	return l.checkComplete()
}

// readFile returns a file's content and an open handle to it.
func (l *raftLog) readFile(number uint64) ([]byte, *logFile, error) {
	name := l.filePath(number)
	f, err := l.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, nil, diskError(err, "open "+name)
	}
	lf := &logFile{File: f, number: number}
	lf.refs.Store(1)
	st, err := f.Stat()
	if err != nil {
		lf.release()
		return nil, nil, diskError(err, "open "+name)
	}
	data := make([]byte, st.Size())
	if _, err := f.ReadAt(data, 0); err != nil && len(data) > 0 {
		lf.release()
		if fsapi.IsMediaError(err) {
			return nil, nil, fsapi.Wrap(fsapi.Corrupt, err, "kv: read "+name)
		}
		return nil, nil, diskError(err, "read "+name)
	}
	return data, lf, nil
}

// replayFrames indexes the frames of the last file in l.files up to offset end. If end is negative, it stops at the
// first invalid frame.
func (l *raftLog) replayFrames(data []byte, end int64) error {
	f := l.files[len(l.files)-1]
	off := int64(headerLen)
	for end < 0 || off < end {
		body, ok := cutFrame(data[min(off, int64(len(data))):], off)
		if !ok {
			break
		}
		fr, spans, err := decodeFrame(body)
		if err != nil {
			return err
		}
		l.indexFrame(&fr, f, off, spans, false)
		off += frameHeader + int64(len(body))
	}
	switch {
	case end >= 0 && off != end:
		return fsapi.Errorf(fsapi.Corrupt, "kv: file %d ends at byte %d instead of %d: what it held is lost", f.number, off, end)
	case end < 0 && findFrame(data, off+1) >= 0:
		// A frame is written only after its predecessor is durable, so this is corruption and not a torn write
		// (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", 2018).
		return fsapi.Errorf(fsapi.Corrupt, "kv: file %d is damaged at byte %d, before its end: this node may have lost votes or acknowledged entries; remove the node and join it again under a new number", f.number, off)
	}
	l.end = off
	f.durable.Store(off)
	return nil
}

// findFrame returns the offset of the first valid frame at or after off, or -1.
func findFrame(data []byte, off int64) int64 {
	for end := int64(len(bytes.TrimRight(data, "\x00"))); off < end; off++ {
		if body, ok := cutFrame(data[off:], off); ok && len(body) > 0 {
			return off
		}
	}
	return -1
}

// indexFrame applies the frame at off in file to the in-memory state. If inMemory is set it caches the entries, which
// must not alias a file buffer. REQUIRES mu, or l not yet shared.
func (l *raftLog) indexFrame(f *frame, file *logFile, off int64, spans []span, inMemory bool) {
	l.state = f.logState
	// 1. Drop overwritten entries. A gap is normal after a snapshot and at the start of the oldest file; checkComplete
	// detects any other.
	start := f.last - uint64(len(f.entries))
	if start < l.base || start > l.base+uint64(len(l.slots)) {
		l.dropOldest(len(l.slots))
		l.base = start
	}
	l.truncate(int(start - l.base))
	// 2. Append the new entries.
	for i, e := range f.entries {
		s := entrySlot{
			term: e.GetTerm(), typ: e.GetType(), file: file, off: off + int64(spans[i].off), len: uint32(spans[i].len), crc: checksum(e.Data),
		}
		if inMemory {
			s.entry = e
			l.cachedBytes += int64(s.len)
		} else {
			l.firstCached = len(l.slots) + 1
		}
		l.dataBytes += int64(s.len)
		l.slots = append(l.slots, s)
	}
	// 3. Drop compacted entries.
	if f.compacted.index > l.base {
		l.dropOldest(int(min(f.compacted.index-l.base, uint64(len(l.slots)))))
	}
}

// truncate leaves the n oldest entries. REQUIRES mu.
func (l *raftLog) truncate(n int) {
	for i, s := range l.slots[n:] {
		l.subtractSlot(n+i, s)
	}
	clear(l.slots[n:])
	l.slots = l.slots[:n]
	l.firstCached = min(l.firstCached, n)
}

// subtractSlot removes slot i from the byte counts. REQUIRES mu.
func (l *raftLog) subtractSlot(i int, s entrySlot) {
	l.dataBytes -= int64(s.len)
	if i >= l.firstCached {
		l.cachedBytes -= int64(s.len)
	}
}

// dropOldest removes the n oldest entries. REQUIRES mu.
func (l *raftLog) dropOldest(n int) {
	for i, s := range l.slots[:n] {
		l.subtractSlot(i, s)
	}
	clear(l.slots[:n])
	l.slots = l.slots[n:]
	l.base += uint64(n)
	l.firstCached = max(l.firstCached-n, 0)
}

// checkComplete returns fsapi.Corrupt if an entry that the state refers to is missing.
func (l *raftLog) checkComplete() error {
	s, last := &l.state, l.lastIndex()
	if s.conf == nil || l.base != s.compacted.index || s.hard.commit > last || s.hard.commit < s.compacted.index || s.confIndex > s.hard.commit {
		return fsapi.Errorf(fsapi.Corrupt, "kv: %s lacks entries: there are %d to %d, but the first should be %d and %d is committed",
			l.dir, l.base+1, last, s.compacted.index+1, s.hard.commit)
	}
	return nil
}

// lastIndex REQUIRES mu.
func (l *raftLog) lastIndex() uint64 { return l.base + uint64(len(l.slots)) }

// rotate starts a new file, whose header records the valid length of the previous one.
func (l *raftLog) rotate() error {
	number := uint64(1)
	if n := len(l.files); n > 0 {
		number = l.files[n-1].number + 1
	}
	name := l.filePath(number)
	// Do not reuse a file from a failed attempt.
	if err := l.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return diskError(err, "remove "+name)
	}
	f, err := l.fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return diskError(err, "make "+name)
	}
	l.mu.Lock()
	fr := frame{logState: l.state, last: l.lastIndex()}
	l.mu.Unlock()
	b, _, err := appendFrame(fileHeader{number: number, prevLength: l.end}.encode(), &fr, headerLen, nil)
	end := int64(len(b))
	if err == nil { // preallocate, so that a full disk fails here and not at the first entry
		_, err = f.WriteAt(append(b, make([]byte, zeroFillBytes)...), 0)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.fs.SyncDir(l.dir)
	}
	if err != nil {
		return errors.Join(diskError(err, "write "+name), f.Close())
	}
	lf := &logFile{File: f, number: number}
	lf.refs.Store(1)
	lf.durable.Store(end)
	l.end, l.fileSize, l.mustRotate = end, end+zeroFillBytes, false
	l.marker = l.marker.advance(l.fs, l.dir, logMarker{number: number, size: l.fileSize})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files = append(l.files, lf)
	return nil
}

func (l *raftLog) durableState() logState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// save makes s and entries durable. The entries replace any with the same or a higher index. After an error the log is
// unchanged, and the next save rotates. The caller must not modify the arguments afterwards.
func (l *raftLog) save(s logState, entries []*pb.Entry) error {
	l.mu.Lock()
	f := frame{logState: s, last: max(l.lastIndex(), s.compacted.index), entries: entries}
	if s.tablesID != l.state.tablesID { // a snapshot replaces the whole log
		f.last = s.compacted.index
	}
	l.mu.Unlock()
	if n := len(entries); n > 0 {
		f.last = entries[n-1].GetIndex()
	}
	if l.mustRotate || l.end >= l.rotateBytes || l.files[len(l.files)-1].damaged.Load() {
		if err := l.rotate(); err != nil {
			l.mustRotate = true
			return err
		}
	}
	file := l.files[len(l.files)-1]
	var err error
	if l.buf, l.spans, err = appendFrame(l.buf[:0], &f, l.end, l.spans[:0]); err != nil {
		return err
	}
	if err := l.appendAndSync(file, l.buf); err != nil {
		l.mustRotate = true
		return diskError(err, "write "+l.filePath(file.number))
	}
	l.mu.Lock()
	l.indexFrame(&f, file, l.end, l.spans, true)
	l.trimCache()
	l.mu.Unlock()
	l.end += int64(len(l.buf))
	file.durable.Store(l.end)
	l.marker = l.marker.advance(l.fs, l.dir, logMarker{number: file.number, size: l.fileSize})
	if cap(l.buf) > 4*zeroFillBytes {
		l.buf = nil
	}
	return nil
}

var zeroFill [zeroFillBytes]byte // never written

func (l *raftLog) appendAndSync(f *logFile, b []byte) error {
	end := l.end + int64(len(b))
	if end > l.fileSize {
		if _, err := f.WriteAt(zeroFill[:], end); err != nil {
			return err
		}
		l.fileSize = end + zeroFillBytes
	}
	if _, err := f.WriteAt(b, l.end); err != nil {
		return err
	}
	return f.SyncData()
}

// trimCache evicts old entries beyond cacheLimit. It keeps uncommitted ones, which Raft will read again. REQUIRES mu.
func (l *raftLog) trimCache() {
	for l.cachedBytes > l.cacheLimit && l.firstCached < len(l.slots) && l.base+uint64(l.firstCached) < l.state.hard.commit {
		s := &l.slots[l.firstCached]
		l.cachedBytes -= int64(s.len)
		s.entry = nil
		l.firstCached++
	}
}

// removeObsoleteFiles deletes the files before the one with the oldest entry.
func (l *raftLog) removeObsoleteFiles() error {
	l.mu.Lock()
	need := l.files[len(l.files)-1].number
	if len(l.slots) > 0 {
		need = l.slots[0].file.number
	}
	var old []*logFile
	for len(l.files) > 0 && l.files[0].number < need {
		old = append(old, l.files[0])
		if l.files[0].damaged.Load() {
			l.damagedOnDisk.Store(true)
		}
		l.files = l.files[1:]
	}
	l.mu.Unlock()
	for _, f := range old {
		f.release()
		if err := l.fs.Remove(l.filePath(f.number)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return diskError(err, "remove "+l.filePath(f.number)) // openLog removes it
		}
	}
	if slices.ContainsFunc(old, func(f *logFile) bool { return f.damaged.Load() }) { // openLog would fail on it
		l.damagedOnDisk.Store(l.fs.SyncDir(l.dir) != nil)
	}
	return nil
}

// indexRetaining returns the highest index, at most upto, that is followed by n bytes of entries or by the whole log.
func (l *raftLog) indexRetaining(upto uint64, n int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.slots)
	for ; i > 0 && n > 0; i-- {
		n -= int64(l.slots[i-1].len) + entryOverhead
	}
	return min(upto, l.base+uint64(i))
}

// size returns the total size of the entries in bytes.
func (l *raftLog) size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dataBytes + entryOverhead*int64(len(l.slots))
}

func (l *raftLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.files {
		f.release()
	}
	l.files = nil
}

// restartIndex returns the applied index with which to start Raft: the commit index, or the index before the first
// committed configuration change that the state lacks.
func (l *raftLog) restartIndex() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	commit := l.state.hard.commit
	for i := max(l.state.confIndex, l.base); i < commit; i++ {
		if l.slots[i-l.base].typ != pb.EntryNormal {
			return i
		}
	}
	return commit
}

// InitialState implements raft.Storage.
func (l *raftLog) InitialState() (*pb.HardState, *pb.ConfState, error) {
	s := l.durableState()
	return &pb.HardState{Term: new(s.hard.term), Vote: new(s.hard.vote), Commit: new(s.hard.commit)}, s.conf, nil
}

// FirstIndex implements raft.Storage.
func (l *raftLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.base + 1, nil
}

// LastIndex implements raft.Storage.
func (l *raftLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastIndex(), nil
}

// Term implements raft.Storage.
func (l *raftLog) Term(index uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case index == l.state.compacted.index:
		return l.state.compacted.term, nil
	case index < l.base:
		return 0, etcd.ErrCompacted
	case index > l.lastIndex():
		return 0, etcd.ErrUnavailable
	}
	return l.slots[index-l.base-1].term, nil
}

// entryOverhead is the maximum size of an entry excluding its data, in bytes.
const entryOverhead = 32

// Entries implements raft.Storage.
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	slots, err := l.acquireSlots(lo, hi, maxSize)
	if err != nil {
		return nil, err
	}
	entries := make([]*pb.Entry, 0, len(slots))
	for i := range slots {
		s := &slots[i]
		e := s.entry
		if e == nil && err == nil {
			e, err = s.readEntry(lo + uint64(i))
		}
		if s.file != nil {
			s.file.release()
		}
		entries = append(entries, e)
	}
	if err != nil {
		return nil, err
	}
	return entries, nil
}

// acquireSlots returns the slots of [lo, hi), limited as by limitSize. It takes a reference to the file of each
// uncached entry, which the caller must release.
func (l *raftLog) acquireSlots(lo, hi, maxSize uint64) ([]entrySlot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case lo <= l.base:
		return nil, etcd.ErrCompacted
	case hi > l.lastIndex()+1:
		return nil, etcd.ErrUnavailable
	}
	slots := limitSize(l.slots[lo-l.base-1:hi-l.base-1], maxSize)
	for i := range slots {
		if slots[i].entry == nil {
			slots[i].file.refs.Add(1)
		} else {
			slots[i].file = nil
		}
	}
	return slots, nil
}

// limitSize copies the longest prefix of slots that fits in maxSize bytes, but at least one slot.
func limitSize(slots []entrySlot, maxSize uint64) []entrySlot {
	size := uint64(0)
	for i := range slots {
		size += uint64(slots[i].len) + entryOverhead
		if size > maxSize && i > 0 {
			slots = slots[:i]
			break
		}
	}
	return slices.Clone(slots)
}

// readEntry reads the entry from its file and verifies its checksum.
func (s *entrySlot) readEntry(index uint64) (*pb.Entry, error) {
	data := make([]byte, s.len)
	if _, err := s.file.ReadAt(data, s.off); err != nil && s.len > 0 {
		return nil, diskError(err, "read "+s.file.Name())
	}
	if checksum(data) != s.crc {
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: entry %d of the Raft log has a checksum mismatch in %s", index, s.file.Name())
	}
	return &pb.Entry{Index: new(index), Term: new(s.term), Type: s.typ.Enum(), Data: data}, nil
}
