package message

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file codes the types of fsapi and vfs. They occur in the middle of messages, so their encodings can never grow.

// unprivileged is appended to the groups to encode Cred.Unprivileged, since a credential cannot gain a field. It is
// not a valid gid, so older servers ignore it.
const unprivileged = ^uint32(0)

func cred(c *Coder, p *fsapi.Cred) {
	num(c, &p.Uid)
	num(c, &p.Gid)
	groups := p.Groups
	if p.Unprivileged {
		groups = append(groups[:len(groups):len(groups)], unprivileged)
	}
	list(c, &groups, num[uint32])
	if c.decoding {
		p.Groups = groups
		if last := len(groups) - 1; last >= 0 && groups[last] == unprivileged {
			p.Groups, p.Unprivileged = append([]uint32(nil), groups[:last]...), true
		}
	}
	flag(c, &p.KernelChecked)
	flag(c, &p.NoAtime)
	if text(c, &p.Door.Name); c.decoding {
		p.Door = fsapi.ParseDoor(p.Door.Name)
	}
}

// credTail codes the newer fields of a credential, which messages append after their older fields.
func credTail(c *Coder, p *fsapi.Cred) {
	num(c, &p.Client)
	flag(c, &p.NoWait)
	num(c, &p.Account)
	c.noWait = p.NoWait
}

func attr(c *Coder, p *fsapi.Attr) {
	num(c, &p.Ino)
	num(c, &p.Type)
	num(c, &p.Mode)
	num(c, &p.Uid)
	num(c, &p.Gid)
	num(c, &p.Nlink)
	if p.Type == fsapi.TypeRegular { // Skew reuses the place of Rdev, which earlier releases ignore for regular files
		num(c, &p.Skew)
	} else {
		num(c, &p.Rdev)
	}
	signed(c, &p.Size)
	signed(c, &p.Used)
	timestamp(c, &p.Atime)
	timestamp(c, &p.Mtime)
	timestamp(c, &p.Ctime)
	timestamp(c, &p.Btime)
	num(c, &p.Change)
	if c.mapAttr != nil {
		c.mapAttr(p)
	}
}

func setAttr(c *Coder, p *vfs.SetAttr) {
	optional(c, &p.Mode, num[uint32])
	optional(c, &p.Uid, num[uint32])
	optional(c, &p.Gid, num[uint32])
	optional(c, &p.Size, signed)
	optional(c, &p.Atime, timestamp)
	optional(c, &p.Mtime, timestamp)
	flag(c, &p.TouchAtime)
	flag(c, &p.TouchMtime)
	optional(c, &p.Ctime, timestamp)
}

func newNode(c *Coder, p *vfs.NewNode) {
	num(c, &p.Type)
	num(c, &p.Mode)
	num(c, &p.Umask)
	num(c, &p.Rdev)
	text(c, &p.Target)
	optional(c, &p.Atime, timestamp)
	optional(c, &p.Mtime, timestamp)
}

func owner(c *Coder, p *vfs.LockOwner) {
	text(c, &p.Door)
	num(c, &p.Owner)
}

func lock(c *Coder, p *vfs.Lock) {
	owner(c, &p.Owner)
	flag(c, &p.Flock)
	num(c, &p.Type)
	signed(c, &p.Start)
	signed(c, &p.End)
	num(c, &p.Pid)
	flag(c, &p.Reclaim)
}

func dirent(c *Coder, p *fsapi.Dirent) {
	text(c, &p.Name)
	num(c, &p.Ino)
	num(c, &p.Type)
	num(c, &p.Cookie)
	present := p.Attr.Ino != 0
	if flag(c, &present); !present {
		return
	}
	if attr(c, &p.Attr); p.Attr.Ino == 0 {
		c.fail()
	}
}

func change(c *Coder, p *fsapi.Change) {
	num(c, &p.Kind)
	num(c, &p.Volume)
	num(c, &p.Ino)
	num(c, &p.Dir)
	text(c, &p.Name)
	num(c, &p.FromDir)
	text(c, &p.From)
	num(c, &p.Type)
	signed(c, &p.Off)
	signed(c, &p.Len)
	text(c, &p.Door)
}

func statFS(c *Coder, p *fsapi.StatFS) {
	for _, n := range []*int64{&p.Total, &p.Used, &p.Free, &p.Avail, &p.Inodes, &p.InodesFree} {
		signed(c, n)
	}
}

func op(c *Coder, p *vfs.Op) {
	num(c, &p.Kind)
	text(c, &p.Path)
	text(c, &p.To)
	text(c, &p.Target)
	octets(c, &p.Data)
	num(c, &p.Mode)
	num(c, &p.Type)
	num(c, &p.Rdev)
	flag(c, &p.Parents)
	setAttr(c, &p.Set)
	flag(c, &p.MayMoveRetained)
	flag(c, &p.WithContentStamp)
	num(c, &p.IfChange)
	num(c, &p.IfIno)
	flag(c, &p.IfAbsent)
}

func writeSeq(c *Coder, p *fsapi.WriteSeq) {
	num(c, &p.Seq)
	num(c, &p.AckedBelow)
	timestamp(c, &p.AckedAt)
	signed(c, new(int64)) // reserved
}
