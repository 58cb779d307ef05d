package mountstate

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

const formatVersion = 1

// Header describes the connection. Fields that are not atomic are written only while no request is served.
type Header struct {
	version uint64
	// Nonce tells the connection from a later one with the same device number.
	Nonce    [8]byte
	Dev      uint64 // st_dev of the mount
	Settings fuseconn.Settings

	// Timeout is the time.Duration for which the connection waits for the next process. Deadline is the host.Uptime at
	// which that wait ends, or 0 while a process serves.
	Timeout, Deadline atomic.Int64

	Volume  [32]byte // hash of what is mounted
	Options [32]byte // hash of the options that the kernel has
	// Start is 1 more than the number of the start of the server that has served last, or 0 if that was a client.
	Start uint64
	// Session is the fsapi.SessionID of the client that has served last, or 0.
	Session atomic.Uint64

	// Generation counts the take-overs.
	Generation uint32
	// Recovering is 1 from a take-over until its process has repeated or reported all that the last one has left.
	Recovering atomic.Uint32
	// Notifying counts the notifications that the serving process is sending.
	Notifying atomic.Int32
	// LockEpoch advances when the server may have revoked locks.
	LockEpoch atomic.Uint32
	// Unreported is 1 while a loss waits for the next barrier.
	Unreported atomic.Uint32

	tableEnds [3]atomic.Uint32
	rings     [3]ringHeader
	requests  [maxRequests]atomic.Uint64

	// Inodes is a Bloom filter of the inodes that the kernel has been given.
	Inodes [1 << 14]atomic.Uint64
}

// Handle is an open file or directory.
type Handle struct {
	Number        uint64 // the kernel's
	Ino           fsapi.Ino
	Btime         int64 // Unix nanoseconds; 0: unknown
	Uid, Gid, Pid uint32
	Flags         uint32 // vfs.OpenFlags
	Generation    uint32 // Header.Generation at the open
	Warned        uint32 // the Unsynced.Generation of the last loss for which it has got HandleErrorPending
	Traits        atomic.Uint32
}

// The bits of Handle.Traits.
const (
	HandleDir     = 1 << iota
	HandleWrites  // it is open for writing
	HandleAppends // it can only append
	// HandleBroken fails reads, writes and syncs, because the program would build on lost changes or locks.
	HandleBroken
	// HandleFenced also refuses the kernel's dirty pages, because another client may have the lock.
	HandleFenced
	// HandleErrorPending fails the next fsync or close.
	HandleErrorPending
)

// Lock is a byte-range lock or an flock.
type Lock struct {
	Ino        fsapi.Ino
	Handle     uint64 // through which its owner has last locked
	Owner      uint64
	Start, End int64
	Pid        uint32
	Epoch      uint32 // Header.LockEpoch when it was taken
	Type       uint8  // vfs.LockType
	Flock      bool
}

// Unsynced is an inode with changes that may not be durable.
type Unsynced struct {
	Ino fsapi.Ino
	// Since is the position of the first of them in State.Writes.
	Since uint64
	// Change, Size, Mtime in Unix nanoseconds, and Content describe the file after the last change. Change is 0 if they
	// are unknown.
	Change      uint64
	Size, Mtime int64
	Content     fsapi.ContentVersion
	Uid         uint32 // of the writer
	Generation  uint32 // the Header.Generation that has found the changes lost
	Traits      atomic.Uint32
}

// The bits of Unsynced.Traits.
const (
	UnsyncedLogged   = 1 << iota // State.Writes has been given all its changes
	UnsyncedLost                 // the changes are lost
	UnsyncedWasOpen              // it was open for writing at the loss
	UnsyncedReported             // a program has been told of the loss
)

// Sizes of the areas, in bytes. Only pages that are used take memory.
const (
	headerBytes  = 256 << 10
	tableBytes   = 16 << 20 << (strconv.IntSize / 64 * 4)
	entriesBytes = 8 << 20
	namesBytes   = 4 << 20
	// MaxWritesBytes is the largest size of State.Writes.
	MaxWritesBytes = 32 << 20
	totalBytes     = headerBytes + 3*tableBytes + entriesBytes + namesBytes + MaxWritesBytes
)

var _ [headerBytes - unsafe.Sizeof(Header{})]byte

// State is the memory of one connection. It stays mapped while the State is reachable.
type State struct {
	*Header
	Requests Requests
	Handles  Table[Handle]
	Locks    Table[Lock]
	Unsynced Table[Unsynced]
	// Entries logs the names and attributes that the kernel may cache, Names the changes of names and attributes, and
	// Writes those of file content.
	Entries, Names, Writes Ring

	file *os.File
}

// New returns an empty State. writesBytes is at most MaxWritesBytes. If the process may have no such file, File is nil.
func New(writesBytes int) (*State, error) {
	f, err := createFile()
	fd, flags := -1, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS
	if err == nil {
		fd, flags = int(f.Fd()), unix.MAP_SHARED
	}
	s, mem, err := mapState(f, fd, flags)
	if err != nil {
		return nil, err
	}
	s.version = formatVersion
	_, _ = rand.Read(s.Nonce[:]) // it never fails
	s.rings[0].size, s.rings[1].size, s.rings[2].size = entriesBytes, namesBytes, uint64(writesBytes)
	s.attach(mem)
	return s, nil
}

func createFile() (*os.File, error) {
	fd, err := unix.MemfdCreate("strake-mount", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	if err := unix.Ftruncate(fd, totalBytes); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "mount state"), nil
}

// Open maps the State that another process has made, and owns f. Only one process at a time may change the State, and it
// must have opened it after the last change by another.
func Open(f *os.File) (*State, error) {
	s, mem, err := mapExisting(f)
	if err == nil {
		s.attach(mem)
	}
	return s, err
}

// Observe is Open for a process that uses the Header and File. While no other has the State open, it may also read the
// tables, and remove records.
func Observe(f *os.File) (*State, error) {
	s, mem, err := mapExisting(f)
	if err == nil {
		s.attachTables(mem)
	}
	return s, err
}

func mapExisting(f *os.File) (*State, []byte, error) {
	errFormat := fsapi.Errorf(fsapi.NotSupported, "an incompatible version of Strake has made the mount")
	if info, err := f.Stat(); err != nil || info.Size() != totalBytes {
		return nil, nil, errors.Join(errFormat, err, f.Close())
	}
	s, mem, err := mapState(f, int(f.Fd()), unix.MAP_SHARED)
	if err == nil && s.version != formatVersion {
		return nil, nil, errors.Join(errFormat, f.Close())
	}
	return s, mem, err
}

func mapState(f *os.File, fd, flags int) (*State, []byte, error) {
	mem, err := unix.Mmap(fd, 0, totalBytes, unix.PROT_READ|unix.PROT_WRITE, flags|unix.MAP_NORESERVE)
	if err != nil {
		_ = f.Close()
		return nil, nil, fmt.Errorf("map the state of the mount: %w", err)
	}
	s := &State{Header: (*Header)(unsafe.Pointer(&mem[0])), file: f}
	runtime.AddCleanup(s, func(mem []byte) { _ = unix.Munmap(mem) }, mem)
	return s, mem, nil
}

// attach divides the memory after the header.
func (s *State) attach(mem []byte) {
	s.attachTables(mem)
	s.Requests.attach(&s.requests)
	rings := mem[headerBytes+3*tableBytes:]
	s.Entries.attach(rings, &s.rings[0])
	s.Names.attach(rings[entriesBytes:], &s.rings[1])
	s.Writes.attach(rings[entriesBytes+namesBytes:], &s.rings[2])
}

// attachTables changes nothing in mem.
func (s *State) attachTables(mem []byte) {
	tables := mem[headerBytes:]
	s.Handles.attach(tables[:tableBytes], &s.tableEnds[0])
	s.Locks.attach(tables[tableBytes:2*tableBytes], &s.tableEnds[1])
	s.Unsynced.attach(tables[2*tableBytes:3*tableBytes], &s.tableEnds[2])
}

// File returns the memory file, for another process, or nil.
func (s *State) File() *os.File { return s.file }

// Close closes File. The memory stays usable.
func (s *State) Close() { _ = s.file.Close() }

// RestartTimeout returns Header.Timeout.
func (h *Header) RestartTimeout() time.Duration { return time.Duration(h.Timeout.Load()) }
