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
func (im *idMap) ownsAll() bool { return im.server.Uid == 0 && im.local.Uid != 0 }

func (im *idMap) uid(serverID uint32) uint32 {
	return localID(serverID, im.local.Uid, serverID == im.server.Uid || im.ownsAll())
}

func (im *idMap) gid(serverID uint32) uint32 {
	return localID(serverID, im.local.Gid, im.server.InGroup(serverID) || im.ownsAll())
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
func (im *idMap) mapAttr(a *fsapi.Attr) {
	if a.Ino == 0 {
		return
	}
	a.Uid, a.Gid = im.uid(a.Uid), im.gid(a.Gid)
	if a.Ino == fsapi.RootIno && im.local.Private {
		a.Uid, a.Gid, a.Mode = im.local.Uid, im.local.Gid, 0o700
	}
}

// mapChown translates a change of a file that is shown as a. Several ids may be shown as one, so a
// change to what is shown already, as cp -a and rsync make it, changes nothing.
func (im *idMap) mapChown(s *vfs.SetAttr, a *fsapi.Attr) {
	s.Uid, s.Gid = chownID(s.Uid, a.Uid, im.local.Uid, im.server.Uid), chownID(s.Gid, a.Gid, im.local.Gid, im.server.Gid)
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

// mapACL translates the ids in the value of an extended attribute, if it is an ACL. im may be nil.
func (im *idMap) mapACL(name string, value []byte, toServer bool) []byte {
	if im == nil || name != accessACL && name != defaultACL {
		return value
	}
	acl, err := vfs.ParseACL(value)
	if err != nil || acl == nil { // the server refuses it
		return value
	}
	for n := range acl {
		switch e := &acl[n]; {
		case e.Tag == vfs.ACLUser && toServer && e.ID == im.local.Uid:
			e.ID = im.server.Uid
		case e.Tag == vfs.ACLGroup && toServer && e.ID == im.local.Gid:
			e.ID = im.server.Gid
		case toServer || im.ownsAll():
		case e.Tag == vfs.ACLUser:
			e.ID = im.uid(e.ID)
		case e.Tag == vfs.ACLGroup:
			e.ID = im.gid(e.ID)
		}
	}
	return acl.Bytes()
}

// decode reads a message of the server, with owners as this machine shows them. im may be nil.
func (im *idMap) decode(b []byte, m message.Message) error {
	if im != nil {
		return message.UnmarshalMapped(b, m, im.mapAttr)
	}
	return message.Unmarshal(b, m)
}
