package remote

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// LocalUser is who, on this machine, stands for the user that a session acts as on the server.
type LocalUser struct {
	Uid, Gid uint32
	// Private shows the root directory with mode 0700, so that other local users cannot use the credential.
	Private bool
}

// nobody is shown for an owner on the server who happens to have an id of the local user.
const nobody = 65534

// owners translates between the ids of a user on the server and those of the local user. The kernel
// checks modes against what is shown, so that must allow what the server allows.
type owners struct {
	there *fsapi.Cred
	here  LocalUser
}

// everything reports whether the user is root on the server, as one without a uid may be, and not here.
func (o *owners) everything() bool { return o.there.Uid == 0 && o.here.Uid != 0 }

func (o *owners) uid(there uint32) uint32 {
	return shown(there, o.here.Uid, there == o.there.Uid || o.everything())
}

func (o *owners) gid(there uint32) uint32 {
	return shown(there, o.here.Gid, o.there.InGroup(there) || o.everything())
}

func shown(id, local uint32, own bool) uint32 {
	switch {
	case own:
		return local
	case id == local:
		return nobody
	}
	return id
}

// show translates attributes from the server.
func (o *owners) show(a *fsapi.Attr) {
	if a.Ino == 0 {
		return
	}
	a.Uid, a.Gid = o.uid(a.Uid), o.gid(a.Gid)
	if a.Ino == fsapi.RootIno && o.here.Private {
		a.Uid, a.Gid, a.Mode = o.here.Uid, o.here.Gid, 0o700
	}
}

// chown translates a change of a file that is shown as a. Several ids may be shown as one, so a
// change to what is shown already, as cp -a and rsync make it, changes nothing.
func (o *owners) chown(s *vfs.SetAttr, a *fsapi.Attr) {
	s.Uid, s.Gid = sent(s.Uid, a.Uid, o.here.Uid, o.there.Uid), sent(s.Gid, a.Gid, o.here.Gid, o.there.Gid)
}

func sent(id *uint32, now, local, own uint32) *uint32 {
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

// acl translates the ids in the value of an extended attribute, if it is an ACL. o may be nil.
func (o *owners) acl(name string, value []byte, toServer bool) []byte {
	if o == nil || name != accessACL && name != defaultACL {
		return value
	}
	acl, err := vfs.ParseACL(value)
	if err != nil || acl == nil { // the server refuses it
		return value
	}
	for n := range acl {
		switch e := &acl[n]; {
		case e.Tag == vfs.ACLUser && toServer && e.ID == o.here.Uid:
			e.ID = o.there.Uid
		case e.Tag == vfs.ACLGroup && toServer && e.ID == o.here.Gid:
			e.ID = o.there.Gid
		case toServer || o.everything():
		case e.Tag == vfs.ACLUser:
			e.ID = o.uid(e.ID)
		case e.Tag == vfs.ACLGroup:
			e.ID = o.gid(e.ID)
		}
	}
	return acl.Bytes()
}

// decode reads a message of the server, with owners as this machine shows them. o may be nil.
func (o *owners) decode(b []byte, m message.Message) error {
	if o != nil {
		return message.UnmarshalShowing(b, m, o.show)
	}
	return message.Unmarshal(b, m)
}
