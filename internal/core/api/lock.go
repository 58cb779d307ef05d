package api

import "time"

// Lock is a lock of a file that is held now.
type Lock struct {
	Volume string `json:"volume"`
	Path   string `json:"path"`          // empty: the file has no name any more
	Type   string `json:"type"`          // read or write
	Flock  bool   `json:"whole"`         // taken by flock(2), not fcntl(2); the two do not conflict
	Start  int64  `json:"start"`         // first byte
	End    int64  `json:"end"`           // last byte; -1: to the end of the file
	Door   string `json:"door"`          // through which it was taken
	Client string `json:"client"`        // empty: a program on the server's machine
	Pid    uint32 `json:"pid,omitempty"` // of the program, where the door knows it
	// Expires is when a WebDAV lock ends unless its client refreshes it.
	Expires time.Time `json:"expires,omitzero"`
	// Kind is empty for a lock, else LockDelegation, LockShare or LockGrace. Those are of the whole file.
	Kind string `json:"kind,omitempty"`
	// ProxiedOwner is set in a further metadata group's list if a door of the first group took the lock.
	ProxiedOwner *LockOwner `json:"behind,omitempty"`
}

// Kinds of NFSv4 state that are listed with the locks.
const (
	LockDelegation = "delegation"
	LockShare      = "share" // a share reservation: Lock.Type is what it denies to others
	LockGrace      = "grace" // a grace period: in the whole volume, new locks wait until the client has reclaimed its own
)

// LockOwner identifies a lock's holder within a door.
type LockOwner struct {
	Door  string `json:"door"`
	Owner uint64 `json:"owner"`
}

// Locks is a list of locks.
type Locks struct {
	Locks []Lock `json:"locks"`
}

// LocksFreed is the number of a client's locks that were released.
type LocksFreed struct {
	Freed int `json:"freed"`
}
