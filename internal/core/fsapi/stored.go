package fsapi

import "time"

// Chunk is the metadata record of a chunk. It has the current location of the chunk's frame: its encoded, stored form.
type Chunk struct {
	ID  ChunkID
	Len uint32 // plaintext bytes
	Loc Location
}

// Segment is the metadata record of a segment: an immutable container of frames on drives.
type Segment struct {
	ID        SegmentID
	Volume    VolumeID
	Size      int64 // bytes of the segment file
	Payload   int64 // bytes of its frames
	Frames    uint32
	Created   time.Time
	Want      []CopySpec  // the copies it should have
	Copies    []Placement // those it has
	Condemned time.Time   // when GC found no live data in it, which starts the delay before deletion (safe deletion, D4); zero: in use
}

// JournalFrame is a sealed frame that travels in the metadata log until it is
// packed into a segment.
type JournalFrame struct {
	Loc  Location // in a journal segment
	Data []byte   // the sealed frame
	// Want are the copies that its segment will need. Ino and Off are the first file range that refers to it.
	Want []CopySpec
	Ino  Ino
	Off  int64
}

// FileExtent is an extent of a certain file.
type FileExtent struct {
	Ino Ino
	Extent
}

// ChunkMove records that a chunk's frame was rewritten at another location.
type ChunkMove struct {
	Chunk ChunkID
	From  Location
	To    Location
}

// StoredData is the metadata to commit, in one transaction, for data that package blob has made durable. The
// transaction itself makes the Journal frames durable.
type StoredData struct {
	Segments []Segment
	Chunks   []Chunk     // new ones; a chunk found as a duplicate is not here
	Moves    []ChunkMove // known chunks that were stored again, because their copies were less safe than required
	Journal  []JournalFrame
	Extents  []FileExtent // in the order they were added
}

// ChangeKind says what a Change is. The numbers cross the wire: append only.
type ChangeKind uint8

// The kinds of change.
const (
	ChangeCreate  ChangeKind = 1 // a name was added by create, link, mkdir or restore
	ChangeRemove  ChangeKind = 2 // a name was removed by unlink or rmdir
	ChangeRename  ChangeKind = 3 // a name moved
	ChangeContent ChangeKind = 4 // bytes or size of a file
	ChangeAttr    ChangeKind = 5 // mode, owner, times, extended attributes, policy
	ChangeUnknown ChangeKind = 6 // changes were missed: anything may have happened; never stored
	// ChangeLeased says that a mount has taken a directory lease on the inode, and will report its changes late. Caches must
	// ask for the inode again, which recalls the lease. It is never stored.
	ChangeLeased ChangeKind = 7
)

// Change is a notification that a name or an inode has changed.
type Change struct {
	Kind    ChangeKind
	Volume  VolumeID
	Ino     Ino
	Dir     Ino    // directory of the name; 0 for content and attr
	Name    string // in Dir
	FromDir Ino    // ChangeRename: where it was; ChangeContent: see HasOtherNames
	From    string
	Type    FileType
	Off     int64  // ChangeContent: first byte changed
	Len     int64  // ChangeContent: bytes changed; <0 to the end
	Door    string // the protocol frontend that made the change, so that it can skip its own
}

// HasOtherNames reports whether c changed the content of a hard-linked file. The log says so by repeating Ino in FromDir,
// which spares its readers a lookup for every other file.
func (c *Change) HasOtherNames() bool { return c.Kind == ChangeContent && c.FromDir != 0 }
