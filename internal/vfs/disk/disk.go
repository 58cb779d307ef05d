// Package disk defines how the NBD door tells a volume which clients have attached a file as a disk.
//
// The volume stores an Attachment for each connection. That outlives a crash, so the next server keeps the disk for its
// client, and knows whether the client has lost writes (D6). The calls travel as unlisted extended attributes, which
// every vfs.FS passes on. Package local answers them.
//
// It must not know the NBD protocol, or how attachments are stored.
package disk

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Dir is the directory in a volume's root that holds its disks. Each regular file in it is a disk.
const Dir = ".nbd"

// Door is the name of the NBD door, in credentials and lock owners.
const Door = "nbd"

// Grace is how long a disk is kept for a client whose server or connection has failed, or whose server has stopped.
const Grace = time.Minute

// The extended attributes of a disk.
const (
	// ExclusiveXattr, with any value, admits one client at a time. Clones inherit it, and so does a file that takes the
	// disk's name. Cred may set it in a vfs.OpXattr.
	ExclusiveXattr = "trusted.strake.exclusive"
	// StateXattr is read as a JSON array of State.
	StateXattr = "trusted.strake.disk.state"
	// UpdateXattr is set to an Update in JSON.
	UpdateXattr = "trusted.strake.disk.update"
)

// Cred is the NBD door's credentials. They may change an attached disk.
var Cred = &fsapi.Cred{Door: fsapi.ParseDoor(Door)}

// IsDoor reports whether c is Cred, at this node or through the session of another.
func IsDoor(c *fsapi.Cred) bool {
	name := c.Door.Name
	isNBD := name == Door || strings.HasPrefix(name, "remote:") && strings.HasSuffix(name, ":"+Door)
	return isNBD && c.Uid == 0 && !c.Unprivileged
}

// ID identifies an attachment across servers and restarts. It is the vfs.LockOwner.Owner of the connection's flock,
// and never 0.
type ID uint64

// Attachment is one connection's use of a disk. It is stored as JSON.
type Attachment struct {
	ID        ID     `json:"id,string"`
	Client    Client `json:"client"`
	ReadOnly  bool   `json:"read_only,omitempty"`
	Exclusive bool   `json:"exclusive,omitempty"` // no other client may write
	Shared    bool   `json:"shared,omitempty"`    // the client has said that it expects other writers
	// Unflushed is durably set before a write is acknowledged, and cleared only after the write is durable.
	Unflushed bool `json:"unflushed,omitempty"`
	// Expired means that the disk is no longer kept for the client. The record only remembers its lost writes.
	Expired bool `json:"expired,omitempty"`
}

// State is an Attachment as the volume sees it now.
type State struct {
	Attachment
	Connected bool `json:"connected,omitempty"` // its flock is held
	Reserved  bool `json:"reserved,omitempty"`  // it is not connected, but its Grace lasts
}

// InUse reports whether the attachment protects the disk.
func (s State) InUse() bool { return s.Connected || s.Reserved }

// HasUnflushedWritesOf reports whether the attachment has unflushed writes that may be those of c. Unless it is
// connected, they may be lost.
func (s State) HasUnflushedWritesOf(c Client) bool {
	return s.Unflushed && s.Client.mayBe(c)
}

// Op is the operation of an Update.
type Op string

// The operations. OpAttach and OpSet return fsapi.Lost unless the attachment's flock is held.
const (
	OpAttach  Op = "attach"  // add the attachment; fsapi.Busy if an exclusive one conflicts
	OpSet     Op = "set"     // store the attachment
	OpDetach  Op = "detach"  // delete the attachment
	OpRelease Op = "release" // delete all attachments that are not connected
)

// Update is a change of a disk's attachments.
type Update struct {
	Op         Op         `json:"op"`
	Attachment Attachment `json:"attachment"`
}

// Apply makes an update. OpSet is durable when it returns; the others are too, unless the storage is unavailable.
// Call it only after States has succeeded.
func Apply(ctx context.Context, fs vfs.FS, ino fsapi.Ino, u Update) error {
	value, err := json.Marshal(u)
	if err != nil {
		return err
	}
	return fs.Setxattr(ctx, Cred, ino, UpdateXattr, value, 0)
}

// States returns the attachments of a disk. It returns fsapi.NoAttr for a snapshot, and from a leader of an earlier release.
func States(ctx context.Context, fs vfs.FS, ino fsapi.Ino) (list []State, err error) {
	value, err := fs.Getxattr(ctx, Cred, ino, StateXattr)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(value, &list)
	return list, err
}

// Reservation returns an attachment for whose return a disk is kept, or nil.
func Reservation(ctx context.Context, fs vfs.FS, ino fsapi.Ino) (found *State, err error) {
	list, err := States(ctx, fs, ino)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return nil, err
	}
	if i := slices.IndexFunc(list, func(s State) bool { return s.Reserved }); i >= 0 {
		found = &list[i]
	}
	return found, nil
}
