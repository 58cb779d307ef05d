package remote

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// LocalUser is the local account that is shown in place of the session's user on the server.
type LocalUser struct {
	Uid, Gid uint32
	// Private shows the root directory with mode 0700, so that other local users cannot use the credential.
	Private bool
}

// nobody is shown for an owner on the server who happens to have an id of the local user.
const nobody = 65534

// idMap translates between the ids of a user on the server and those of the local user. The kernel
// checks modes against what is shown, so that must allow what the server allows.
type idMap struct {
	server *fsapi.Cred
	local  LocalUser
}

// ownsAll reports whether the user is root on the server, as one without a uid may be, but not locally.
func (o *idMap) ownsAll() bool { return o.server.Uid == 0 && o.local.Uid != 0 }

func (o *idMap) uid(serverID uint32) uint32 {
	return localID(serverID, o.local.Uid, serverID == o.server.Uid || o.ownsAll())
}

func (o *idMap) gid(serverID uint32) uint32 {
	return localID(serverID, o.local.Gid, o.server.InGroup(serverID) || o.ownsAll())
}

func localID(id, local uint32, own bool) uint32 {
	switch {
	case own:
		return local
	case id == local:
		return nobody
	}
	return id
}

// mapAttr translates attributes from the server.
func (o *idMap) mapAttr(a *fsapi.Attr) {
	if a.Ino == 0 {
		return
	}
	a.Uid, a.Gid = o.uid(a.Uid), o.gid(a.Gid)
	if a.Ino == fsapi.RootIno && o.local.Private {
		a.Uid, a.Gid, a.Mode = o.local.Uid, o.local.Gid, 0o700
	}
}

// mapChown translates a change of a file that is shown as a. Several ids may be shown as one, so a
// change to what is shown already, as cp -a and rsync make it, changes nothing.
func (o *idMap) mapChown(s *vfs.SetAttr, a *fsapi.Attr) {
	s.Uid, s.Gid = chownID(s.Uid, a.Uid, o.local.Uid, o.server.Uid), chownID(s.Gid, a.Gid, o.local.Gid, o.server.Gid)
}

func chownID(id *uint32, now, local, own uint32) *uint32 {
	switch {
	case id == nil || *id == now:
		return nil
	case *id == local:
		return &own
	}
	return id
}

// The extended attributes that hold ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// mapACL translates the ids in the value of an extended attribute, if it is an ACL. o may be nil.
func (o *idMap) mapACL(name string, value []byte, toServer bool) []byte {
	if o == nil || name != accessACL && name != defaultACL {
		return value
	}
	acl, err := vfs.ParseACL(value)
	if err != nil || acl == nil { // the server refuses it
		return value
	}
	for n := range acl {
		switch e := &acl[n]; {
		case e.Tag == vfs.ACLUser && toServer && e.ID == o.local.Uid:
			e.ID = o.server.Uid
		case e.Tag == vfs.ACLGroup && toServer && e.ID == o.local.Gid:
			e.ID = o.server.Gid
		case toServer || o.ownsAll():
		case e.Tag == vfs.ACLUser:
			e.ID = o.uid(e.ID)
		case e.Tag == vfs.ACLGroup:
			e.ID = o.gid(e.ID)
		}
	}
	return acl.Bytes()
}

// decode reads a message of the server, with owners as this machine shows them. o may be nil.
func (o *idMap) decode(b []byte, m message.Message) error {
	if o != nil {
		return message.UnmarshalMapped(b, m, o.mapAttr)
	}
	return message.Unmarshal(b, m)
}
