package api

import "time"

// Meta holds the stat(2) attributes of a file, for GET /v1/meta/PATH and listings. Type is file, directory, symlink,
// chardev, blockdev, fifo or socket.
type Meta struct {
	Name   string            `json:"name"`
	Path   string            `json:"path,omitempty"`
	Ino    uint64            `json:"ino"`
	Type   string            `json:"type"`
	Mode   uint32            `json:"mode"`
	Uid    uint32            `json:"uid"`
	Gid    uint32            `json:"gid"`
	Nlink  uint32            `json:"nlink"`
	Size   int64             `json:"size"`
	Used   int64             `json:"used"`
	Rdev   uint32            `json:"rdev,omitempty"`
	Atime  time.Time         `json:"atime"`
	Mtime  time.Time         `json:"mtime"`
	Ctime  time.Time         `json:"ctime"`
	Btime  time.Time         `json:"btime"`
	ETag   string            `json:"etag"`
	Target string            `json:"target,omitempty"`
	Xattrs map[string][]byte `json:"xattrs,omitempty"` // base64 in JSON; of /v1/meta, and of /v1/ls where asked for
	// FarTimes and RawXattrs are used only on the wire. Decoding merges them into the fields above.
	FarTimes  FarTimes   `json:"far_times,omitempty"`
	RawXattrs []RawXattr `json:"raw_xattrs,omitempty"`
	// RawName, RawPath and RawTarget hold Name, Path and Target in base64 if those are not valid UTF-8, which JSON
	// cannot represent. The Raw fields of other types work the same way.
	RawName   []byte `json:"raw_name,omitempty"`
	RawPath   []byte `json:"raw_path,omitempty"`
	RawTarget []byte `json:"raw_target,omitempty"`
	// Tiers has a bit for each tier that holds the whole file: 1 hot, 2 warm, 4 cold. Bytes kept with the metadata count
	// as hot, and dirty bytes are on no tier. Only /v1/meta sets it, for regular files outside snapshots.
	Tiers *uint8 `json:"tiers,omitempty"`
}

// Listing is a page of GET /v1/ls/PATH, in order of name. Next, where not
// empty, is the `after` of the next page.
type Listing struct {
	Entries []Meta `json:"entries"`
	Next    string `json:"next,omitempty"`
	// Order is the actual order of the pages, and is set if natural order was requested. Total then counts the names on
	// all pages, unless Order is OrderName.
	Order string `json:"order,omitempty"`
	Total int    `json:"total,omitempty"`
}

// Batch is POST /v1/batch. It applies Ops in order and atomically.
type Batch struct {
	Volume string    `json:"volume,omitempty"`
	Ops    []BatchOp `json:"ops"`
}

// MtimeHeader is the header of PUT /v1/files/PATH that says when the file was last
// changed, in RFC 3339.
const MtimeHeader = "Strake-Mtime"

// BatchOp is one operation. Op is mkdir, put, remove, rename, link, setattr, symlink or mknod. Data is base64 in JSON,
// at most 1 MiB per operation and 8 MiB per batch. RawPath, RawTo and RawTarget replace Path, To and Target if those
// are not valid UTF-8.
type BatchOp struct {
	Op        string     `json:"op"`
	Path      string     `json:"path"`
	To        string     `json:"to,omitempty"`
	Target    string     `json:"target,omitempty"`
	Data      []byte     `json:"data,omitempty"`
	Mode      *uint32    `json:"mode,omitempty"`
	Uid       *uint32    `json:"uid,omitempty"`
	Gid       *uint32    `json:"gid,omitempty"`
	Size      *int64     `json:"size,omitempty"`
	Mtime     *time.Time `json:"mtime,omitempty"`
	Atime     *time.Time `json:"atime,omitempty"`
	FarTimes  FarTimes   `json:"far_times,omitempty"` // of Atime and Mtime; see SetTimes
	Parents   bool       `json:"parents,omitempty"`
	Type      string     `json:"type,omitempty"` // of mknod: chardev, blockdev, fifo or socket
	Rdev      uint32     `json:"rdev,omitempty"` // of mknod: as stat(2) has it
	RawPath   []byte     `json:"raw_path,omitempty"`
	RawTo     []byte     `json:"raw_to,omitempty"`
	RawTarget []byte     `json:"raw_target,omitempty"`
	IfMatch   string     `json:"if_match,omitempty"` // an ETag
	IfAbsent  bool       `json:"if_absent,omitempty"`
}

// BatchResult holds the resulting attributes for each operation.
type BatchResult struct {
	Results []Meta `json:"results"`
}

// Space is GET /v1/space/PATH: the size and use of the nearest directory with a quota, or else of the volume.
type Space struct {
	TotalBytes int64 `json:"total"`
	UsedBytes  int64 `json:"used"`
	AvailBytes int64 `json:"avail"` // less than the rest of a quota if the drives have less room
}

// Ranges is GET /v1/ranges/PATH: the data ranges of a sparse file. The rest, up to Size, reads as zeros. Next, unless
// 0, is the offset of the next page.
type Ranges struct {
	Size   int64   `json:"size"`
	Ranges []Range `json:"ranges"`
	Next   int64   `json:"next,omitempty"`
}

// Range is part of a file, in bytes.
type Range struct {
	Off int64 `json:"off"`
	Len int64 `json:"len"`
}
