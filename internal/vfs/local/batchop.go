package local

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// txOp is one operation within a batch's transaction. Symlinks in paths are
// not followed.
type txOp struct {
	b  *batch
	tx *meta.Tx
	op *vfs.Op
	i  int
	v  *versionTx

	deletedDirs []*meta.Inode // the deleted directories on the path that was resolved last
}

// run is do, and what follows from it for the directories above.
func (x *txOp) run() (*meta.Inode, error) {
	if x.b.alone != nil {
		return x.b.alone(x)
	}
	in, err := x.do()
	if err != nil || x.v.role != fsapi.RoleVersionOwner {
		return in, err
	}
	return in, x.v.undeleteParents(in)
}

// do carries the operation out. The result is the inode it made or changed;
// nil for OpRemove.
func (x *txOp) do() (*meta.Inode, error) {
	if strings.Trim(x.op.Path, "/") == "" && x.op.Kind != vfs.OpSetattr {
		return nil, fsapi.Errorf(fsapi.Invalid, "the root cannot be made, moved or removed")
	}
	dir, name, err := x.resolvePath(x.op.Path)
	if err != nil {
		return nil, err
	}
	in := dir
	if name != "" {
		if in, err = x.lookup(dir, name); err != nil {
			return nil, err
		}
	}
	if err := x.checkPreconditions(in); err != nil {
		return nil, err
	}
	switch x.op.Kind {
	case vfs.OpMkdir:
		if x.op.Parents && in != nil && in.Type == fsapi.TypeDirectory {
			return in, nil
		}
		return x.create(dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: x.mode(0o755)})
	case vfs.OpSymlink:
		return x.create(dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: x.op.Target})
	case vfs.OpMknod:
		if !isSpecialFile(x.op.Type) {
			return nil, fsapi.Errorf(fsapi.Invalid, "%s: mknod makes devices, FIFOs and sockets only", x.op.Path)
		}
		return x.create(dir, name, vfs.NewNode{Type: x.op.Type, Mode: x.mode(0o644), Rdev: x.op.Rdev})
	case vfs.OpPut:
		return x.put(dir, name, in)
	}
	if in == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "%s is not there", x.op.Path)
	}
	switch x.op.Kind {
	case vfs.OpRemove:
		return nil, x.remove(dir, name, in)
	case vfs.OpRename:
		return in, x.rename(dir, name, in)
	case vfs.OpLink:
		return in, x.link(dir, name, in)
	case vfs.OpSetattr:
		return in, x.setattr(dir, name, in)
	case vfs.OpXattr:
		if x.op.To == vfs.RetentionXattr && x.v.role == fsapi.RoleVersionOwner {
			return in, x.retain(in)
		}
		return in, x.setXattr(dir, name, in)
	}
	return nil, fsapi.Errorf(fsapi.Invalid, "%d is not an operation", x.op.Kind)
}

// isSpecialFile reports whether a type is one that OpMknod makes.
func isSpecialFile(t fsapi.FileType) bool {
	switch t {
	case fsapi.TypeCharDev, fsapi.TypeBlockDev, fsapi.TypeFIFO, fsapi.TypeSocket:
		return true
	}
	return false
}

func (x *txOp) mode(m uint32) uint32 {
	if x.op.Mode != 0 {
		return x.op.Mode
	}
	return m
}

// in reads an inode to be changed; what is in memory of it counts.
func (x *txOp) trackInode(in *meta.Inode) *meta.Inode {
	if x.b.changed[in.Ino] != nil {
		return in
	}
	x.b.changed[in.Ino] = in
	if n := x.b.fs.names.nodes.pinCached(in.Ino); n != nil {
		n.mu.RLock()
		in.Change = max(in.Change, n.in.Change)
		n.mu.RUnlock()
		n.unpin()
	}
	return in
}

// loadInode reads an inode to be changed.
func (x *txOp) loadInode(ino fsapi.Ino) (*meta.Inode, error) {
	in, err := x.tx.Inode(ino)
	if err != nil {
		return nil, err
	}
	return x.trackInode(in), nil
}

// lookupExisting finds a name in a directory: fsapi.NotExist.
func (x *txOp) lookupExisting(ino fsapi.Ino, name string) (dir, in *meta.Inode, err error) {
	if dir, err = x.loadInode(ino); err != nil {
		return nil, nil, staleIsNotExist(err)
	}
	if in, err = x.lookup(dir, name); err == nil && in == nil {
		err = meta.ErrMissing(ino, name)
	}
	return dir, in, err
}

// lookup finds a name as the caller sees it, or nil.
func (x *txOp) lookup(dir *meta.Inode, name string) (*meta.Inode, error) {
	in, err := x.lookupRaw(dir, name)
	if in == nil || in.Rdev == 0 || x.v.role == fsapi.RoleVersionOwner {
		return in, err
	}
	z, err := x.v.zoneOf(dir)
	if z.isDeletedDir(&in.Attr) {
		in = nil
	}
	return in, err
}

// lookupRaw is lookup that finds deleted directories too.
func (x *txOp) lookupRaw(dir *meta.Inode, name string) (*meta.Inode, error) {
	in, err := x.tx.Lookup(dir.Ino, name)
	if fsapi.KindOf(err) == fsapi.NotExist && err != nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return x.trackInode(in), nil
}

// resolvePath walks to the directory of a path and its last name; "" is the root
// itself. With Parents, missing directories are made.
func (x *txOp) resolvePath(path string) (*meta.Inode, string, error) {
	dir, err := x.tx.Inode(fsapi.RootIno)
	if err != nil {
		return nil, "", err
	}
	x.trackInode(dir)
	x.deletedDirs = nil
	path = strings.Trim(path, "/")
	if path == "" {
		return dir, "", nil
	}
	names := strings.Split(path, "/")
	for i, name := range names {
		if err := checkName(name); err != nil {
			return nil, "", err
		}
		if dir.Type != fsapi.TypeDirectory {
			return nil, "", fsapi.Errorf(fsapi.NotDir, "%s is not a directory", strings.Join(names[:i], "/"))
		}
		if err := x.permit(dir, mayExec); err != nil {
			return nil, "", err
		}
		if i == 0 && name == vfs.VirtualName {
			return nil, "", fsapi.Errorf(fsapi.NotPermitted, "the name %s is reserved by Strake", name)
		}
		if i == len(names)-1 {
			break
		}
		next, err := x.lookupComponent(i, dir, name)
		switch {
		case err != nil:
			return nil, "", err
		case next == nil && !x.op.Parents:
			return nil, "", fsapi.Errorf(fsapi.NotExist, "%s is not there", strings.Join(names[:i+1], "/"))
		case next == nil:
			if next, err = x.create(dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: x.op.ParentMode()}); err != nil {
				return nil, "", err
			}
		}
		if dir = next; dir.Rdev != 0 {
			x.deletedDirs = append(x.deletedDirs, dir)
		}
	}
	return dir, names[len(names)-1], nil
}

// checkPreconditions is IfAbsent, IfChange and IfIno.
func (x *txOp) checkPreconditions(in *meta.Inode) error {
	absent := x.op.IfAbsent && in != nil
	changed := x.op.IfChange != 0 && (in == nil || in.Change != x.op.IfChange)
	other := x.op.IfIno != 0 && (in == nil || in.Ino != x.op.IfIno)
	if absent || changed || other {
		return fsapi.Errorf(fsapi.Precondition, "%s is not as the request expects", x.op.Path)
	}
	return nil
}

func (x *txOp) permit(in *meta.Inode, want uint32) error {
	c := x.b.c
	if c.Checked {
		return nil
	}
	p := permInode{in.Type, in.Mode, in.Uid, in.Gid, in.Flags}
	var acl vfs.ACL
	if in.Flags&meta.HasACL != 0 && c.Uid != 0 {
		acls, err := readACLs(x.tx, in.Ino)
		if err != nil {
			return err
		}
		acl = acls.access
	}
	if p.allows(c, acl, want) {
		return nil
	}
	if x.v.role == fsapi.RoleVersionOwner && in.Type == fsapi.TypeDirectory {
		// Whoever may change a folder may change its history, whichever user began that.
		if z, err := x.v.zoneOf(in); err == nil && z.history {
			above, err := x.tx.Inode(in.Parent)
			if err != nil {
				return err
			}
			return x.permit(above, want)
		}
	}
	return fsapi.Errorf(fsapi.Access, "uid %d may not %s inode %d", c.Uid, permissionNames(want), in.Ino)
}

func (x *txOp) mayDelete(dir, in *meta.Inode) error {
	if err := x.permit(dir, mayWrite|mayExec); err != nil {
		return err
	}
	c := x.b.c
	if dir.Mode&fsapi.ModeSticky == 0 || c.Checked || c.Uid == 0 || c.Uid == dir.Uid || c.Uid == in.Uid {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "directory %d is sticky and inode %d belongs to another", dir.Ino, in.Ino)
}

// notify notes a change for the watchers.
func (x *txOp) notify(c fsapi.Change) {
	c.Door = x.b.c.Door.Name
	x.b.events = append(x.b.events, c)
}

func (x *txOp) create(dir *meta.Inode, name string, nn vfs.NewNode) (*meta.Inode, error) {
	return x.makeAs(dir, name, nn, 0)
}

func (x *txOp) makeAs(dir *meta.Inode, name string, nn vfs.NewNode, ino fsapi.Ino) (*meta.Inode, error) {
	if err := checkNewNode(&nn); err != nil {
		return nil, err
	}
	old, err := x.lookup(dir, name)
	if err != nil {
		return nil, err
	}
	if old != nil {
		return nil, errExist(name)
	}
	if err := x.permit(dir, mayWrite|mayExec); err != nil {
		return nil, err
	}
	acls := &aclPair{}
	if dir.Flags&meta.HasDefACL != 0 {
		if acls, err = readACLs(x.tx, dir.Ino); err != nil {
			return nil, err
		}
	}
	spec, acl, def := newInode(x.b.c, dir.Attr, &nn, acls.def)
	spec.Ino = ino
	in, err := x.v.takeOverName(dir, name, nn.Type, func() (in *meta.Inode, err error) {
		_, in, err = createIn(x.tx, dir.Ino, name, spec, acl, def)
		return in, err
	})
	if err != nil {
		return nil, err
	}
	holds, err := x.tx.EffectivePolicy(dir)
	if err != nil {
		return nil, err
	}
	if err := x.b.fs.scheduleRetention(x.tx, &holds, in); err != nil {
		return nil, err
	}
	x.b.changed[in.Ino], x.b.created[in.Ino] = in, true
	x.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	return in, nil
}

// put creates or replaces a file's content.
func (x *txOp) put(dir *meta.Inode, name string, in *meta.Inode) (*meta.Inode, error) {
	size, replaced := int64(len(x.op.Data)), in != nil
	k, err := x.v.keyOf(dir, name)
	if err != nil {
		return nil, err
	}
	switch {
	case in == nil:
		made, err := x.makeAs(dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: x.mode(0o644)}, x.b.putInos[x.i])
		if err != nil {
			return nil, err
		}
		in = made
	case in.Type == fsapi.TypeDirectory:
		return nil, fsapi.Errorf(fsapi.IsDir, "%s is a directory", x.op.Path)
	case in.Type == fsapi.TypeSymlink:
		return nil, fsapi.Errorf(fsapi.Loop, "%s is a symlink", x.op.Path)
	case in.Type != fsapi.TypeRegular:
		return nil, fsapi.Errorf(fsapi.NoDevice, "%s is not a regular file", x.op.Path)
	default:
		if err := x.permit(in, mayWrite); err != nil {
			return nil, err
		}
		x.b.noteOverwrite(in.Ino) // whatever beforePut says now: it depends on open handles, which come and go
		if in, err = x.v.beforePut(k, dir, name, in); err != nil {
			return nil, err
		}
		if err := x.resize(in, 0); err != nil {
			return nil, err
		}
	}
	if size > 0 && !x.b.dry {
		if err := x.tx.SetExtents(in, 0, size, x.b.putExtents[x.i]); err != nil {
			return nil, err
		}
	}
	in.Size = size
	if err := x.written(in); err != nil {
		return nil, err
	}
	return in, x.v.makeCurrent(k, in, !k.temp, replaced)
}

// written stores a file whose content changed.
func (x *txOp) written(in *meta.Inode) error {
	in.Modified(x.tx.Now())
	in.Ctime = x.tx.Now()
	if err := dropPrivileges(x.tx, x.b.c, in); err != nil {
		return err
	}
	c := fsapi.Change{Kind: fsapi.ChangeContent, Ino: in.Ino, Type: in.Type, Len: -1}
	x.tx.Emit(c)
	x.notify(c)
	in.Change = max(in.Change, x.b.fs.counterFloor(in.Ino))
	return x.tx.SetInode(in)
}

// resize cuts or extends a file, which must be quiet unless the batch made it.
func (x *txOp) resize(in *meta.Inode, size int64) error {
	if err := x.requireQuiesced(in); err != nil {
		return err
	}
	if _, err := x.tx.TruncateExtents(in, size, math.MaxInt); err != nil {
		return err
	}
	in.Size = size
	return nil
}

// requireQuiesced refuses to go on with a file that may have unsaved changes.
func (x *txOp) requireQuiesced(in *meta.Inode) error {
	if x.requestQuiesce(in); len(x.b.notQuiesced) > 0 {
		return errNotQuiesced
	}
	return nil
}

// requestQuiesce is requireQuiesced that fails at the end of the transaction, so that one more try serves many files.
func (x *txOp) requestQuiesce(in *meta.Inode) {
	if in.Type == fsapi.TypeRegular && x.b.quiesced[in.Ino] == nil && !x.mine(in.Ino) {
		x.b.notQuiesced = append(x.b.notQuiesced, in.Ino)
	}
}

// mine reports whether the batch made the inode.
func (x *txOp) mine(ino fsapi.Ino) bool { return x.b.created[ino] }

func (x *txOp) remove(dir *meta.Inode, name string, in *meta.Inode) error {
	if err := x.mayDelete(dir, in); err != nil {
		return err
	}
	return x.v.remove(dir, name, in)
}

// unlink takes a name away, whatever permissions and versioning say.
func (x *txOp) unlink(dir *meta.Inode, name string, in *meta.Inode) error {
	keep, err := x.keep(in)
	if err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		err = x.tx.Rmdir(dir, name, in, keep)
	} else {
		err = x.tx.Unlink(dir, name, in, keep)
	}
	if err != nil {
		return err
	}
	x.noteUnlinked(in, keep)
	x.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	return nil
}

// keep says what becomes of in when its last name goes. It stops others from
// opening it until the batch is done.
func (x *txOp) keep(in *meta.Inode) (meta.Keep, error) {
	p, err := x.tx.EffectivePolicy(in)
	if err != nil {
		return 0, err
	}
	switch {
	case p.Trash > 0:
		if !x.b.dry && x.op.Kind != vfs.OpRemove {
			x.b.fs.reclaimer.lingerInTrash(&in.Attr)
		}
		return meta.KeepTrash, nil
	case x.b.dry:
		return meta.KeepNone, nil
	case x.b.fs.reclaiming.Load(): // a session may have had it open
		return meta.KeepOrphan, nil
	}
	n := x.b.locked[in.Ino]
	if n == nil {
		if n = x.b.fs.names.nodes.pinCached(in.Ino); n == nil {
			return meta.KeepNone, nil
		}
		n.ns.Lock()
		x.b.locked[in.Ino] = n
	}
	if x.op.Kind != vfs.OpRemove {
		x.b.fs.reclaimer.linger(n, x.b.fs.closeNode)
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.opens > 0 {
		return meta.KeepOrphan, nil
	}
	return meta.KeepNone, nil
}

func (x *txOp) noteUnlinked(in *meta.Inode, keep meta.Keep) {
	if in.Nlink == 0 {
		x.b.unlinked[in.Ino] = keep
	}
}

func (x *txOp) rename(dir *meta.Inode, name string, in *meta.Inode) error {
	to, toName, err := x.resolvePath(x.op.To)
	if err != nil {
		return err
	}
	if toName == "" {
		return fsapi.Errorf(fsapi.Invalid, "the root cannot be replaced")
	}
	return x.renameTo(dir, name, in, to, toName)
}

func (x *txOp) renameTo(dir *meta.Inode, name string, in, to *meta.Inode, toName string) error {
	victim, err := x.lookup(to, toName)
	if err != nil || victim == in {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		if above, err := x.tx.IsAncestor(in.Ino, to.Ino); err != nil || above {
			return cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "%s would move below itself", x.op.Path))
		}
	}
	if victim != nil && victim.Type == fsapi.TypeDirectory {
		if above, err := x.tx.IsAncestor(victim.Ino, dir.Ino); err != nil || above {
			return cmp.Or(err, fsapi.Errorf(fsapi.NotEmpty, "directory %s is not empty", x.op.To))
		}
	}
	if err := x.mayRename(dir, in, to, victim); err != nil {
		return err
	}
	return x.v.rename(dir, name, in, to, toName, victim)
}

// moveName renames, whatever permissions and versioning say. victim may be nil.
func (x *txOp) moveName(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) (err error) {
	keep := meta.KeepNone
	if victim != nil {
		if err := x.requireQuiesced(in); err != nil { // its data is stored first (D2)
			return err
		}
		if keep, err = x.keep(victim); err != nil {
			return err
		}
	}
	if dir.Ino != to.Ino {
		x.b.fs.names.moveCount.Add(1)
	}
	x.tx.MoveRetained(x.op.Retained)
	err = x.tx.Rename(dir, name, in, to, toName, victim, false, keep)
	x.tx.MoveRetained(false)
	if err != nil {
		return err
	}
	if victim != nil {
		x.noteUnlinked(victim, keep)
		x.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: victim.Ino, Dir: to.Ino, Name: toName, Type: victim.Type})
	}
	x.notify(fsapi.Change{Kind: fsapi.ChangeRename, Ino: in.Ino, Dir: to.Ino, Name: toName, FromDir: dir.Ino, From: name, Type: in.Type})
	return nil
}

func (x *txOp) mayRename(dir, in, to, victim *meta.Inode) error {
	if err := x.mayDelete(dir, in); err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory && dir != to {
		if err := x.permit(in, mayWrite); err != nil {
			return err
		}
	}
	if victim == nil {
		return x.permit(to, mayWrite|mayExec)
	}
	if err := x.mayDelete(to, victim); err != nil {
		return err
	}
	switch isDir := in.Type == fsapi.TypeDirectory; {
	case isDir && victim.Type != fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory", x.op.To)
	case !isDir && victim.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "%s is a directory", x.op.To)
	}
	return nil
}

func (x *txOp) link(dir *meta.Inode, from string, in *meta.Inode) error {
	if _, err := x.v.keyOf(dir, from); err != nil {
		return err
	}
	to, name, err := x.resolvePath(x.op.To)
	if err != nil {
		return err
	}
	if name == "" {
		return errExist("/")
	}
	old, err := x.lookup(to, name)
	switch {
	case err != nil:
		return err
	case old != nil:
		return errExist(name)
	}
	if err := x.permit(to, mayWrite|mayExec); err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotPermitted, "%s is a directory: it can have one name only", x.op.Path)
	}
	k, err := x.v.keyOf(to, name)
	if err != nil {
		return err
	}
	if err := cmp.Or(x.tx.Link(to, name, in), k.scheduleRetention(x.tx, x.b.fs.o.Meta, in)); err != nil {
		return err
	}
	x.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: to.Ino, Name: name, Type: in.Type})
	return nil
}

func (x *txOp) setattr(dir *meta.Inode, name string, in *meta.Inode) error {
	s, c := &x.op.Set, x.b.c
	if *s == (vfs.SetAttr{}) {
		return nil
	}
	if setsMoreThanAtime(s) {
		if err := x.tx.Mutable(in); err != nil {
			return err
		}
	}
	if err := mayChown(c, &in.Attr, s); err != nil {
		return err
	}
	owner := c.Checked || c.Uid == 0 || c.Uid == in.Uid
	if (s.Mode != nil || s.Atime != nil || s.Mtime != nil || s.Ctime != nil) && !owner {
		return fsapi.Errorf(fsapi.NotPermitted, "only its owner may do this to %s", x.op.Path)
	}
	if s.Size != nil || (s.TouchAtime || s.TouchMtime) && !owner {
		if err := x.permit(in, mayWrite); err != nil {
			return err
		}
	}
	if err := x.v.beforeChange(dir, name, in); err != nil {
		return err
	}
	if s.Size != nil {
		if err := x.setSize(in, *s.Size); err != nil {
			return err
		}
	}
	if setsTimes(s) {
		if err := x.requireQuiesced(in); err != nil {
			return err
		}
	}
	acls, err := readACLs(x.tx, in.Ino)
	if err != nil {
		return err
	}
	in.Ctime = x.tx.Now()
	if err := setOwner(s, x.tx, c, in); err != nil {
		return err
	}
	if s.Mode != nil {
		if err := setMode(s, x.tx, c, in, acls); err != nil {
			return err
		}
	}
	in.SetTimes(timesAfter(s, in.Atime, in.Mtime, x.tx.Now()))
	if s.Ctime != nil {
		in.Ctime = *s.Ctime
	}
	e := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: in.Ino, Type: in.Type}
	x.tx.Emit(e)
	x.notify(e)
	in.Change = max(in.Change, x.b.fs.counterFloor(in.Ino))
	return x.tx.SetInode(in)
}

// setXattr sets an attribute that has no meaning to Strake.
func (x *txOp) setXattr(dir *meta.Inode, file string, in *meta.Inode) error {
	name, value := x.op.To, x.op.Data
	if !strings.HasPrefix(name, userSpace) || slices.Contains(reservedXattrs, name) {
		return fsapi.Errorf(fsapi.Invalid, "%s: a batch sets attributes of users, not %q", x.op.Path, name)
	}
	if in.Type != fsapi.TypeRegular && in.Type != fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotPermitted, "%s: user attributes are for files and directories", name)
	}
	if err := x.permit(in, mayWrite); err != nil {
		return err
	}
	if err := checkXattrListSize(x.tx, in, name); err != nil {
		return err
	}
	if err := x.v.beforeChange(dir, file, in); err != nil {
		return err
	}
	if x.op.Stamped {
		value = append(strconv.AppendInt(nil, in.ContentStamp(), 10), ' ')
		value = append(value, x.op.Data...)
	}
	in.Ctime = x.tx.Now()
	var err error
	if name == vfs.ObjectXattr && x.v.role == fsapi.RoleVersionOwner && in.Flags&meta.HasRetention != 0 {
		err = setRetainedObjectRecord(x.tx, in, value)
	} else {
		err = x.tx.SetXattr(in, name, value)
	}
	if err != nil {
		return err
	}
	e := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: in.Ino, Type: in.Type}
	x.tx.Emit(e)
	x.notify(e)
	return x.tx.SetInode(in)
}

// retain puts a file under its first retention. The door has checked that its caller may.
func (x *txOp) retain(in *meta.Inode) error {
	r, err := policy.ParseRetained(string(x.op.Data))
	if err != nil {
		return err
	}
	if in.Flags&meta.HasRetention != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%s has a retention already, which a batch does not change", x.op.Path)
	}
	if err := x.permit(in, mayWrite); err != nil {
		return err
	}
	if err := x.requireQuiesced(in); err != nil { // what is held is what is stored
		return err
	}
	in.Ctime = x.tx.Now()
	e := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: in.Ino, Type: in.Type}
	x.tx.Emit(e)
	x.notify(e)
	return x.tx.SetRetention(in, r, false)
}

func (x *txOp) setSize(in *meta.Inode, size int64) error {
	switch {
	case in.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "%s is a directory", x.op.Path)
	case in.Type != fsapi.TypeRegular || size < 0:
		return fsapi.Errorf(fsapi.Invalid, "%s cannot have the size %d", x.op.Path, size)
	}
	if err := x.resize(in, size); err != nil {
		return err
	}
	in.Modified(x.tx.Now())
	return nil
}
