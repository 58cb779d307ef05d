package api

import "time"

// Meta is GET /v1/meta/PATH and an entry of a listing: what stat(2) says.
// Type is file, directory, symlink, chardev, blockdev, fifo or socket.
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
	// FarTimes and RawXattrs are in JSON only: Meta itself has all in the fields
	// above.
	FarTimes  FarTimes   `json:"far_times,omitempty"`
	RawXattrs []RawXattr `json:"raw_xattrs,omitempty"`
	// RawName, RawPath and RawTarget are the bytes of Name, Path and Target where
	// these are no UTF-8, which JSON cannot say; base64 in JSON. So are those of other
	// types.
	RawName   []byte `json:"raw_name,omitempty"`
	RawPath   []byte `json:"raw_path,omitempty"`
	RawTarget []byte `json:"raw_target,omitempty"`
	// Tiers, only of /v1/meta and of regular files that are in no snapshot, has a bit for each tier on
	// which all bytes of the file can be read: 1 hot, 2 warm, 4 cold. Bytes kept
	// with the metadata count as hot; bytes not stored yet are on no tier.
	Tiers *uint8 `json:"tiers,omitempty"`
}

// Listing is a page of GET /v1/ls/PATH, in order of name. Next, where not
// empty, is the `after` of the next page.
type Listing struct {
	Entries []Meta `json:"entries"`
	Next    string `json:"next,omitempty"`
	// Order, if natural order was asked for, is the order that the pages have. Total is then the number of
	// names in all of them, unless the order is OrderName.
	Order string `json:"order,omitempty"`
	Total int    `json:"total,omitempty"`
}

// Batch is POST /v1/batch: all of Ops happen, in order, or none.
type Batch struct {
	Volume string    `json:"volume,omitempty"`
	Ops    []BatchOp `json:"ops"`
}

// MtimeHeader is the header of PUT /v1/files/PATH that says when the file was last
// changed, in RFC 3339.
const MtimeHeader = "Strake-Mtime"

// BatchOp is one operation. Op is mkdir, put, remove, rename, link, setattr,
// symlink or mknod. Data is base64 in JSON, at most 1 MiB each and 8 MiB a batch.
// RawPath, RawTo and RawTarget, base64 in JSON, take the place of Path, To and
// Target that are no UTF-8.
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

// BatchResult has what each operation's path is afterwards.
type BatchResult struct {
	Results []Meta `json:"results"`
}

// Ranges is GET /v1/ranges/PATH: where a file holds data. What is between, and
// up to its size, is holes, which read as zeros. Next, where not 0, is the
// offset to ask from for more.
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
