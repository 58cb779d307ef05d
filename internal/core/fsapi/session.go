package fsapi

import (
	"fmt"
	"strconv"
	"time"
)

// SessionID is the number of a client's session with a server: random, and never used again.
// Zero is no session.
type SessionID uint64

// String is the id as 16 hexadecimal digits.
func (s SessionID) String() string { return fmt.Sprintf("%016x", uint64(s)) }

// ParseSessionID is the inverse of SessionID.String. It returns Invalid for malformed input.
func ParseSessionID(s string) (SessionID, error) {
	n, err := strconv.ParseUint(s, 16, 64)
	if err != nil || n == 0 || len(s) != 16 {
		return 0, Errorf(Invalid, "%q is not the id of a session: want 16 hexadecimal digits", s)
	}
	return SessionID(n), nil
}

// Call holds the arguments that identify one change, so that it takes effect once although it is sent again. It is
// for a single call of a file system: an open file keeps only Session.
type Call struct {
	Session SessionID // through which the call came; 0: none
	Slot    uint32    // a session has one call in flight per slot
	Seq     uint64    // increases within a slot; 0: the change may be made twice
	Write   WriteSeq
	Preset  Preset
	Request RequestID
	// Record is stored with the change; nil: none. Only the volume sets it, in place of Request.
	Record *RequestRecord
}

// WriteSeq identifies a change of a regular file's data, size or times, which a session replays after a failover unless
// it is durable (one owner of unsynced data, D12).
type WriteSeq struct {
	Seq        uint64    // increases with the session's changes of the file; 0: it will not be replayed
	AckedBelow uint64    // the session has the replies to all changes with lower numbers
	AckedAt    time.Time // when the change was first acknowledged; zero: it is new
}

// IsReplay reports whether the change was acknowledged before, by an earlier server or under a directory lease.
func (s *WriteSeq) IsReplay() bool { return s.Seq != 0 && !s.AckedAt.IsZero() }

// Timestamp returns the time stamp for the change: AckedAt for a replay, and otherwise now.
func (s *WriteSeq) Timestamp(now time.Time) time.Time {
	if s.IsReplay() {
		return s.AckedAt
	}
	return now
}

// Preset has the results of a change of names that the holder of a directory lease has already reported to its programs.
type Preset struct {
	Ino Ino       // of the inode to create; 0: the volume chooses
	At  time.Time // the time stamp of the change; zero: now
}

// RequestID is a key of the duplicate request cache. It identifies a request of a door's client, which may resend it to
// another node. See vfs.FS.CachedResult.
type RequestID struct {
	// ID is the same in every retransmission. Empty: there is no request.
	ID string
	// Slot names a sequence of requests of which the client has one in flight at a time: a request replaces the last one
	// of its slot. Empty: the ID is unique among all clients, and is its own slot.
	Slot string
}

// MaxRequestIDLen is the maximum length of each field of a RequestID, in bytes.
const MaxRequestIDLen = 32

// RequestRecord is an entry of the duplicate request cache. The transaction that executes the request stores it.
type RequestRecord struct {
	// Index is where it is stored. It replaces the volume's request that had this index.
	Index    uint32
	Slot, ID string
	// Ino and Type are of the inode that the answer describes; 0: none. If only Type is set, the transaction sets Ino
	// to the inode that it makes.
	Ino  Ino
	Type FileType
	// At is the time of the transaction. It is zero until that has committed.
	At time.Time
}
