package fsal

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// Call is the context of one RPC. It is not safe for concurrent use. The caller must call End after its last
// use.
type Call struct {
	context.Context
	RPC *oncrpc.Request
	// Cred is the identity that the client sent, before squashing.
	Cred fsapi.Cred

	layer    *Layer
	writer   *writerConn // set from Admit until End
	admitted fsapi.VolumeID
	fence    fsapi.SessionID // vfs.SessionFence, from Admit until End
}

// Begin returns the Call for a request. It returns false unless the credentials are valid AUTH_SYS or
// AUTH_NONE.
func (l *Layer) Begin(ctx context.Context, r *oncrpc.Request) (Call, bool) {
	nobody := fsapi.Cred{Uid: export.Nobody, Gid: export.Nobody, Door: fsapi.ParseDoor(Door), NoWait: true}
	c := Call{Context: ctx, RPC: r, layer: l, Cred: nobody}
	if r.Flavor != rpcmsg.AuthSys {
		return c, r.Flavor == rpcmsg.AuthNone
	}
	s, err := rpcmsg.ParseSys(r.Cred)
	c.Cred.Uid, c.Cred.Gid, c.Cred.Groups = s.Uid, s.Gid, s.Gids
	return c, err == nil
}

// Value implements context.Context.
func (c *Call) Value(key any) any {
	if key == (vfs.CallerKey{}) {
		return vfs.Caller{Door: Door, Address: vfs.AddressOf(c.RPC.Client), Uid: c.Cred.Uid, HasUid: true}
	}
	if key == (vfs.SessionFenceKey{}) {
		return c.fence
	}
	return c.Context.Value(key)
}

// Target is a resolved filehandle: an inode, with the export options and credentials that apply to it in one
// call.
type Target struct {
	Handle
	Rule  *export.Rule // the export that the client has mounted
	Terms export.Terms // that export, and any nested exports that contain the inode
	FS    vfs.FS
	Cred  *fsapi.Cred // the user after squashing
	Attrs fsapi.Attr  // as read when the target was resolved
	// Original is the inode for which the filehandle was issued, if Ino is its conflict copy. Otherwise it is 0.
	Original fsapi.Ino
}

// Inode returns the target's volume and inode number.
func (t *Target) Inode() Inode { return Inode{t.Volume, t.Ino} }

// WithInode returns a copy of t for the inode with attributes a. It keeps the export options, so use
// Call.TargetFor if the inode may be in a different nested export.
func (t *Target) WithInode(a *fsapi.Attr) *Target {
	o := *t
	o.Ino, o.Attrs = a.Ino, *a
	return &o
}

// WithRequest returns a copy of t whose credentials carry r. Use it for one change: see vfs.FS.CachedResult.
func (t *Target) WithRequest(r fsapi.RequestID) *Target {
	o := *t
	o.Cred = new(*t.Cred)
	o.Cred.Call.Request = r
	return &o
}

// CurrentAttrs rereads the attributes. It returns nil if that fails or t is nil.
func (t *Target) CurrentAttrs(ctx context.Context) *fsapi.Attr {
	if t == nil {
		return nil
	}
	a, err := t.FS.Getattr(ctx, t.Ino)
	if err != nil {
		return nil
	}
	return &a
}

// Writable returns fsapi.ReadOnly if the target is in a read-only export.
func (t *Target) Writable() error { return t.Terms.Writable() }

// SameFS returns fsapi.CrossDevice unless a link or rename between the two targets is allowed.
func (t *Target) SameFS(other *Target) error {
	if t.Volume != other.Volume {
		return fsapi.Errorf(fsapi.CrossDevice, "volumes %d and %d", t.Volume, other.Volume)
	}
	return t.Terms.Same(other.Terms)
}

// Find resolves a filehandle, even of an unlinked file. It returns the same errors as Layer.Resolve.
func (c *Call) Find(filehandle []byte) (*Target, error) {
	h, x, err := c.layer.Resolve(c, c.RPC.Client, filehandle)
	if err != nil {
		return nil, err
	}
	return c.FindInExport(h, x)
}

// FindInExport resolves a decoded handle. The caller must have checked that x admits the client.
func (c *Call) FindInExport(h Handle, x *export.Rule) (*Target, error) {
	if err := c.checkUser(); err != nil {
		return nil, err
	}
	fs, err := x.Open(c, c.layer.o.Volumes, h.Volume, h.Root)
	if err != nil {
		return nil, Stale(err)
	}
	t, ino := &Target{Handle: h, Rule: x, FS: fs}, h.Ino
	if spool := c.layer.o.Spool; spool != nil {
		if ino, err = spool.Follow(h.Ino, h.Generation); err != nil {
			return nil, err
		} else if ino != h.Ino {
			t.Original = h.Ino
		}
	}
	a, err := fs.Getattr(c, ino)
	if err != nil {
		return nil, Stale(err)
	}
	return c.TargetFor(t, &a)
}

func (c *Call) checkUser() error {
	if users := c.layer.o.Users; users != nil && !slices.Contains(users, c.Cred.Uid) {
		return fsapi.Errorf(fsapi.Access, "this mount is not for uid %d", c.Cred.Uid)
	}
	return nil
}

// TargetFor returns the target for the inode with attributes a, in the same mount as from. It works out the
// export options and credentials again, because the inode may be in a nested export.
func (c *Call) TargetFor(from *Target, a *fsapi.Attr) (*Target, error) {
	t, k := from.WithInode(a), c.layer.checker
	var err error
	if t.Terms, err = k.Terms(c, c.layer.Exports(), c.mountOf(t), t.Ino); err != nil {
		return nil, Stale(err)
	}
	t.Cred = new(k.As(c, t.Terms, c.Cred))
	return t, nil
}

func (c *Call) mountOf(t *Target) *export.Mount {
	return &export.Mount{Rule: t.Rule, FS: t.FS, Volume: t.Volume, Root: t.Root, Client: c.RPC.Client}
}

// Mount returns the handle of the directory at a clean path within x. For errors, see export.Checker.Mount.
func (c *Call) Mount(x *export.Rule, path string) (Handle, error) {
	m, _, err := c.layer.checker.Mount(c, c.layer.Exports(), x, c.RPC.Client, c.Cred, path)
	return Handle{Volume: m.Volume, Export: x.ID, Root: m.Root, Ino: m.Root}, err
}

// MayUse checks that the user may search the directories from the export down to the mounted one. Only
// reading attributes may skip this check, because the client's root user needs them to mount.
func (c *Call) MayUse(t *Target) error {
	return Stale(c.layer.checker.MayUse(c, c.mountOf(t), t.Terms, t.Cred))
}

// MayRemove returns fsapi.NotPermitted if the entry is on the path of another export.
func (c *Call) MayRemove(dir *Target, name string) error {
	return c.layer.checker.MayRemove(c, c.layer.Exports(), c.mountOf(dir), dir.Ino, name)
}

// Filehandle returns the encoded filehandle of t.
func (c *Call) Filehandle(t *Target) []byte { return c.layer.EncodeHandle(t.Handle) }

// CheckLinked returns fsapi.Stale if the target has been unlinked.
func (t *Target) CheckLinked() error {
	if t.Attrs.Nlink == 0 {
		return fsapi.Errorf(fsapi.Stale, "inode %d was deleted", t.Ino)
	}
	return nil
}

// CheckReadable is like CheckLinked, but also accepts a file that a rename has just replaced, or that has
// been read continuously since then (N3). Clients see its link count of 0, and look the name up again at the
// next open(2).
func (c *Call) CheckReadable(t *Target) error {
	if t.Attrs.Nlink > 0 || c.layer.files.readsReplaced(t.Inode()) {
		return nil
	}
	if t.Attrs.Type != fsapi.TypeRegular {
		return t.CheckLinked()
	}
	f, err := t.FS.Open(c, t.serverCred(), t.Ino, vfs.OpenRead|vfs.OpenReplaced|vfs.OpenScan)
	if err != nil {
		return Stale(err)
	}
	_ = f.Close() // nothing was written
	return nil
}

// serverCred returns credentials that skip permission checks, for the server's own calls on behalf of the
// client.
func (t *Target) serverCred() *fsapi.Cred {
	return &fsapi.Cred{KernelChecked: true, NoAtime: true, Door: fsapi.ParseDoor(Door), Client: t.Cred.Client, NoWait: true}
}

// Stale converts fsapi.NotExist to fsapi.Stale, for errors about the inode that a filehandle refers to.
func Stale(err error) error {
	if err != nil && fsapi.KindOf(err) == fsapi.NotExist {
		return fsapi.Wrap(fsapi.Stale, err, "")
	}
	return err
}

// StoredName returns name in the Unicode normalization form under which the volume stores it in dir.
func (c *Call) StoredName(dir *Target, name string) (string, error) {
	if !vfs.HasUnicodeVariants(name) {
		return name, nil
	}
	whole, err := c.layer.o.Volumes.Numbered(dir.Volume) // the option is on the volume's root, which may be outside the export
	if err != nil {
		return name, err
	}
	return vfs.NormalizedName(c, whole, dir.Ino, name)
}

// Access is a set of the rights that ACCESS asks for. All versions have the same numbers.
type Access uint32

// The rights.
const (
	AccessRead Access = 1 << iota
	AccessLookup
	AccessModify
	AccessExtend
	AccessDelete
	AccessExecute
)

// Allowed returns the user's ACCESS rights to t. It fails if the volume cannot answer, because Linux caches a refusal
// until the file changes.
func (c *Call) Allowed(t *Target) (may Access, err error) {
	const read, write, execute = 4, 2, 1 // of access(2)
	rights := [...]Access{read: AccessRead, write: AccessModify | AccessExtend, execute: AccessExecute}
	if t.Attrs.Type == fsapi.TypeDirectory {
		rights[write], rights[execute] = rights[write]|AccessDelete, AccessLookup
	}
	for _, want := range [...]uint32{read, execute, write} {
		if want == write && t.Writable() != nil {
			continue
		}
		err := t.FS.Access(c, t.Cred, t.Ino, want)
		switch status := StatusOf(err); {
		case err == nil:
			may |= rights[want]
		case want == write && errors.Is(err, vfs.ErrAway): // an offline file; macOS asks again after a refusal
		case status == nfs3.Jukebox || status == nfs3.IO:
			return 0, err
		}
	}
	return may, nil
}

// AfterDots is the cookie of "..", the second entry of every directory.
const AfterDots = vfs.AfterDots

// List calls fn for the entries of directory t after cookie, until fn returns false. See vfs.ResumeDir.
func (c *Call) List(t *Target, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	dir, err := t.FS.OpenDir(c, t.Cred, t.Ino)
	if err != nil {
		return err
	}
	defer dir.Close()
	return vfs.ResumeDir(c, dir, cookie, attrs, fn)
}
