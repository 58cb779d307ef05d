package raft

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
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

// Bounds of the log, in bytes.
const (
	segmentBytes = 32 << 20 // of a file, before the next is begun
	// zeroStep is how far ahead of what is written a file is filled with zeros. A sync
	// then writes what was appended and nothing else: the size of the file stays.
	zeroStep = 256 << 10
)

// raftLog is the Raft log on disk. One goroutine writes; reading is concurrent.
//
// It is not in Pebble, which would write each entry again into tables soon after, and
// whose answer to a failed write is to end. Here a failed write is an error, entries
// are removed with their file, and nothing happens in the background.
type raftLog struct {
	fs      osfs.FS
	dir     string
	segment int64 // bytes from which on a new file is begun
	cache   int64 // bytes of the newest entries that stay in memory, for those who follow closely

	// Of the one who writes.
	buf    []byte
	spans  []span
	end    int64 // of the last file: up to here everything is durable
	full   int64 // the last file holds bytes up to here
	broken bool  // a write failed: what is behind end is unknown, and a new file is due

	mu     sync.Mutex
	state  state      // as it is on disk; guarded by mu
	base   uint64     // index of the entry before slots: state.first; guarded by mu
	slots  []slot     // guarded by mu
	files  []*logFile // ascending, the last being written; guarded by mu
	held   int64      // bytes of their data; guarded by mu
	cached int        // slots from here on have their entry in memory; guarded by mu
	bytes  int64      // of the data of those; guarded by mu
}

// slot is where an entry is.
type slot struct {
	term  uint64
	off   int64
	file  *logFile
	entry *pb.Entry // nil: read it
	len   uint32
	crc   uint32 // of the data
	typ   pb.EntryType
}

// logFile is an open file of the log. The last one to release it closes it.
type logFile struct {
	osfs.File
	number uint64
	refs   atomic.Int32
}

func (f *logFile) release() {
	if f.refs.Add(-1) == 0 {
		_ = f.Close() // it was only read, or everything in it was synced
	}
}

func (l *raftLog) name(number uint64) string {
	return path.Join(l.dir, fmt.Sprintf("%016x.log", number))
}

// createLog makes the log of a node in dir, which is there. fsapi.Exist: there is one.
func createLog(fsys osfs.FS, dir string, s state) error {
	old, err := openLog(fsys, dir)
	if err == nil {
		old.close()
		return fsapi.Errorf(fsapi.Exist, "kv: %s holds a Raft log", dir)
	}
	if fsapi.KindOf(err) != fsapi.NotExist {
		return err
	}
	l := &raftLog{fs: fsys, dir: dir, state: s, base: s.first.index}
	defer l.close()
	return l.begin()
}

// openLog reads the log in dir. fsapi.NotExist: there is none.
func openLog(fsys osfs.FS, dir string) (*raftLog, error) {
	l := &raftLog{fs: fsys, dir: dir, segment: segmentBytes, cache: DefaultBufferBytes / 4}
	numbers, err := l.numbers()
	if err != nil {
		return nil, err
	}
	if len(numbers) == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "kv: %s holds no Raft log", dir)
	}
	// Files that were being removed may be there in part.
	from := len(numbers) - 1
	for from > 0 && numbers[from-1] == numbers[from]-1 {
		from--
	}
	err = l.read(numbers[from:])
	if err == nil {
		err = l.begin()
	}
	if err == nil {
		err = l.clean()
	}
	for _, n := range numbers[:from] {
		if err == nil {
			err = diskError(l.fs.Remove(l.name(n)), "remove "+l.name(n))
		}
	}
	if err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// numbers of the files there are, ascending.
func (l *raftLog) numbers() (numbers []uint64, err error) {
	names, err := l.fs.ReadDir(l.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, diskError(err, "list "+l.dir)
	}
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

// read reads all files. How much of a file counts is in the next one; of the last, what
// is whole.
func (l *raftLog) read(numbers []uint64) error {
	var data []byte // of the file before
	for i, n := range numbers {
		next, f, err := l.load(n)
		if err != nil {
			return err
		}
		h, err := decodeHeader(next)
		last := i == len(numbers)-1
		if fsapi.KindOf(err) == fsapi.Corrupt && last && findFrame(next, headerLen) < 0 {
			f.release() // begun, and never used
			break
		}
		if err == nil && h.number != n {
			err = fsapi.Errorf(fsapi.Corrupt, "kv: it is file %d", h.number)
		}
		if err == nil && i > 0 {
			err = l.replay(data, h.before)
		}
		if err != nil {
			f.release()
			return fsapi.Wrap(fsapi.KindOf(err), err, "kv: read "+l.name(n))
		}
		l.files = append(l.files, f)
		data = next
	}
	if len(l.files) == 0 {
		return fsapi.Errorf(fsapi.NotExist, "kv: the log in %s was never begun", l.dir)
	}
	if err := l.replay(data, -1); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "kv: read "+l.name(l.files[len(l.files)-1].number))
	}
	return l.check()
}

// load reads a file.
func (l *raftLog) load(number uint64) ([]byte, *logFile, error) {
	name := l.name(number)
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
		return nil, nil, diskError(err, "read "+name)
	}
	return data, lf, nil
}

// replay takes the frames of the newest file up to end, or, where that is negative, as
// far as they are whole.
func (l *raftLog) replay(data []byte, end int64) error {
	f := l.files[len(l.files)-1]
	off := int64(headerLen)
	for end < 0 || off < end {
		body, ok := cutFrame(data[min(off, int64(len(data))):], off)
		if !ok {
			break
		}
		fr, at, err := decodeFrame(body)
		if err != nil {
			return err
		}
		l.take(&fr, f, off, at, false)
		off += frameHeader + int64(len(body))
	}
	switch {
	case end >= 0 && off != end:
		return fsapi.Errorf(fsapi.Corrupt, "kv: file %d ends at byte %d instead of %d: what it held is lost", f.number, off, end)
	case end < 0 && findFrame(data, off+1) >= 0:
		// A frame is written when the one before it is durable: this is no torn end.
		// (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", 2018)
		return fsapi.Errorf(fsapi.Corrupt, "kv: file %d is damaged at byte %d, before its end: this node may have promised what is lost there; remove the node and join it again under a new number", f.number, off)
	}
	l.end = off
	return nil
}

// findFrame is where the first whole frame at or after off begins, or -1.
func findFrame(data []byte, off int64) int64 {
	for end := int64(len(bytes.TrimRight(data, "\x00"))); off < end; off++ {
		if body, ok := cutFrame(data[off:], off); ok && len(body) > 0 {
			return off
		}
	}
	return -1
}

// take makes a frame at off of a file count. The data of its entries may stay in memory
// where they are given with it, not where it aliases a file. REQUIRES mu, or l not yet
// shared.
func (l *raftLog) take(f *frame, file *logFile, off int64, at []span, inMemory bool) {
	l.state = f.state
	// 1. What is replaced, or after the last entry, goes. A gap there is after a
	// snapshot, and at the start of the oldest file; check says whether it matters.
	start := f.last - uint64(len(f.entries))
	if start < l.base || start > l.base+uint64(len(l.slots)) {
		l.drop(len(l.slots))
		l.base = start
	}
	l.truncate(int(start - l.base))
	// 2. The new ones.
	for i, e := range f.entries {
		s := slot{
			term: e.GetTerm(), typ: e.GetType(), file: file, off: off + int64(at[i].off), len: uint32(at[i].len), crc: checksum(e.Data),
		}
		if inMemory {
			s.entry = e
			l.bytes += int64(s.len)
		} else {
			l.cached = len(l.slots) + 1
		}
		l.held += int64(s.len)
		l.slots = append(l.slots, s)
	}
	// 3. What is before the first goes.
	if f.first.index > l.base {
		l.drop(int(min(f.first.index-l.base, uint64(len(l.slots)))))
	}
}

// truncate leaves the n oldest entries. REQUIRES mu.
func (l *raftLog) truncate(n int) {
	for i, s := range l.slots[n:] {
		l.forget(n+i, s)
	}
	clear(l.slots[n:])
	l.slots = l.slots[:n]
	l.cached = min(l.cached, n)
}

// forget takes slot i out of the sums. REQUIRES mu.
func (l *raftLog) forget(i int, s slot) {
	l.held -= int64(s.len)
	if i >= l.cached {
		l.bytes -= int64(s.len)
	}
}

// drop forgets the n oldest entries. REQUIRES mu.
func (l *raftLog) drop(n int) {
	for i, s := range l.slots[:n] {
		l.forget(i, s)
	}
	clear(l.slots[:n])
	l.slots = l.slots[n:]
	l.base += uint64(n)
	l.cached = max(l.cached-n, 0)
}

// check says whether there is every entry that the state speaks of.
func (l *raftLog) check() error {
	s, last := &l.state, l.lastIndex()
	if s.conf == nil || l.base != s.first.index || s.hard.commit > last || s.hard.commit < s.first.index || s.confAt > s.hard.commit {
		return fsapi.Errorf(fsapi.Corrupt, "kv: %s lacks entries: there are %d to %d, but the first should be %d and %d is committed",
			l.dir, l.base+1, last, s.first.index+1, s.hard.commit)
	}
	return nil
}

// lastIndex REQUIRES mu.
func (l *raftLog) lastIndex() uint64 { return l.base + uint64(len(l.slots)) }

// begin makes a new file, which says how much of the last one counts. Needed after an
// error, and when a file has grown.
func (l *raftLog) begin() error {
	number := uint64(1)
	if n := len(l.files); n > 0 {
		number = l.files[n-1].number + 1
	}
	name := l.name(number)
	// What an earlier attempt has left may not be trusted to take a write.
	if err := l.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return diskError(err, "remove "+name)
	}
	f, err := l.fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return diskError(err, "make "+name)
	}
	l.mu.Lock()
	fr := frame{state: l.state, last: l.lastIndex()}
	l.mu.Unlock()
	b, _, err := appendFrame(fileHeader{number: number, before: l.end}.encode(), &fr, headerLen, nil)
	end := int64(len(b))
	if err == nil { // with room for the first entries, lest a full disk seem to work
		_, err = f.WriteAt(append(b, make([]byte, zeroStep)...), 0)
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
	l.end, l.full, l.broken = end, end+zeroStep, false
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files = append(l.files, lf)
	return nil
}

// current is the state as it is on disk.
func (l *raftLog) current() state {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// save makes a state and entries durable. The first entry replaces the one of its index
// and all after that. After an error nothing has changed, and the next save begins a
// new file. What it is given is not changed any more.
func (l *raftLog) save(s state, entries []*pb.Entry) error {
	l.mu.Lock()
	f := frame{state: s, last: max(l.lastIndex(), s.first.index), entries: entries}
	if s.tables != l.state.tables { // a snapshot: it replaces all that there was
		f.last = s.first.index
	}
	l.mu.Unlock()
	if n := len(entries); n > 0 {
		f.last = entries[n-1].GetIndex()
	}
	if l.broken || l.end >= l.segment {
		if err := l.begin(); err != nil {
			l.broken = true
			return err
		}
	}
	file := l.files[len(l.files)-1]
	var err error
	if l.buf, l.spans, err = appendFrame(l.buf[:0], &f, l.end, l.spans[:0]); err != nil {
		return err
	}
	if err := l.write(file, l.buf); err != nil {
		l.broken = true
		return diskError(err, "write "+l.name(file.number))
	}
	l.mu.Lock()
	l.take(&f, file, l.end, l.spans, true)
	l.evict()
	l.mu.Unlock()
	l.end += int64(len(l.buf))
	if cap(l.buf) > 4*zeroStep {
		l.buf = nil
	}
	return nil
}

// write appends b to the last file, durably.
func (l *raftLog) write(f *logFile, b []byte) error {
	end := l.end + int64(len(b))
	if end > l.full {
		full := end + zeroStep
		if _, err := f.WriteAt(make([]byte, full-end), end); err != nil {
			return err
		}
		l.full = full
	}
	if _, err := f.WriteAt(b, l.end); err != nil {
		return err
	}
	return f.SyncData()
}

// evict forgets the data of old entries. Those that are not committed stay: Raft asks for
// them. REQUIRES mu.
func (l *raftLog) evict() {
	for l.bytes > l.cache && l.cached < len(l.slots) && l.base+uint64(l.cached) < l.state.hard.commit {
		s := &l.slots[l.cached]
		l.bytes -= int64(s.len)
		s.entry = nil
		l.cached++
	}
}

// clean removes the files that no entry is in.
func (l *raftLog) clean() error {
	l.mu.Lock()
	need := l.files[len(l.files)-1].number
	if len(l.slots) > 0 {
		need = l.slots[0].file.number
	}
	var old []*logFile
	for len(l.files) > 0 && l.files[0].number < need {
		old = append(old, l.files[0])
		l.files = l.files[1:]
	}
	l.mu.Unlock()
	for _, f := range old {
		f.release()
		if err := l.fs.Remove(l.name(f.number)); err != nil {
			return diskError(err, "remove "+l.name(f.number)) // openLog removes it
		}
	}
	return nil
}

// before is the newest index up to upto after which there are at least n bytes.
func (l *raftLog) before(upto uint64, n int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.slots)
	for ; i > 0 && n > 0; i-- {
		n -= int64(l.slots[i-1].len) + entryOverhead
	}
	return min(upto, l.base+uint64(i))
}

// size is the bytes of the entries there are.
func (l *raftLog) size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held + entryOverhead*int64(len(l.slots))
}

func (l *raftLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.files {
		f.release()
	}
	l.files = nil
}

// quiet is the last committed index before which no entry changes the configuration that
// the state has.
func (l *raftLog) quiet() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	commit := l.state.hard.commit
	for i := max(l.state.confAt, l.base); i < commit; i++ {
		if l.slots[i-l.base].typ != pb.EntryNormal {
			return i
		}
	}
	return commit
}

// InitialState implements raft.Storage.
func (l *raftLog) InitialState() (*pb.HardState, *pb.ConfState, error) {
	s := l.current()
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
	case index == l.state.first.index:
		return l.state.first.term, nil
	case index < l.base:
		return 0, etcd.ErrCompacted
	case index > l.lastIndex():
		return 0, etcd.ErrUnavailable
	}
	return l.slots[index-l.base-1].term, nil
}

// entryOverhead is what an entry takes beside its data, at most.
const entryOverhead = 32

// Entries implements raft.Storage.
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	slots, err := l.pick(lo, hi, maxSize)
	if err != nil {
		return nil, err
	}
	entries := make([]*pb.Entry, 0, len(slots))
	for i := range slots {
		s := &slots[i]
		e := s.entry
		if e == nil && err == nil {
			e, err = s.read(lo + uint64(i))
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

// pick is where the entries in [lo, hi) are, as many as maxSize allows but one at least.
// Files that must be read are kept open: release them.
func (l *raftLog) pick(lo, hi, maxSize uint64) ([]slot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case lo <= l.base:
		return nil, etcd.ErrCompacted
	case hi > l.lastIndex()+1:
		return nil, etcd.ErrUnavailable
	}
	slots := bytesOf(l.slots[lo-l.base-1:hi-l.base-1], maxSize)
	for i := range slots {
		if slots[i].entry == nil {
			slots[i].file.refs.Add(1)
		} else {
			slots[i].file = nil
		}
	}
	return slots, nil
}

// bytesOf copies the first slots whose data is not more than maxSize, but one at least.
func bytesOf(slots []slot, maxSize uint64) []slot {
	size := uint64(0)
	for i := range slots {
		size += uint64(slots[i].len) + entryOverhead
		if size > maxSize && i > 0 {
			slots = slots[:i]
			break
		}
	}
	return append([]slot(nil), slots...)
}

// read reads an entry from its file.
func (s *slot) read(index uint64) (*pb.Entry, error) {
	data := make([]byte, s.len)
	if _, err := s.file.ReadAt(data, s.off); err != nil && s.len > 0 {
		return nil, diskError(err, "read "+s.file.Name())
	}
	if checksum(data) != s.crc {
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: entry %d of the Raft log does not verify in %s", index, s.file.Name())
	}
	return &pb.Entry{Index: new(index), Term: new(s.term), Type: s.typ.Enum(), Data: data}, nil
}
