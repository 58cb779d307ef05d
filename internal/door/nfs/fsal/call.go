package fsal

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// Call is the context of one RPC. It is for one goroutine. End must follow its last use.
type Call struct {
	context.Context
	RPC *oncrpc.Request
	// Who is the user as the client names it, before any export has squashed it.
	Who fsapi.Cred

	layer    *Layer
	guest    *guest // nil: the call was not admitted to change anything
	admitted fsapi.VolumeID
	fence    fsapi.SessionID // vfs.SessionFence, from Admit until End
}

// Begin makes the Call of a request; false for credentials that are malformed, or of another flavor than AUTH_SYS and AUTH_NONE.
func (l *Layer) Begin(ctx context.Context, r *oncrpc.Request) (Call, bool) {
	nobody := fsapi.Cred{Uid: export.Nobody, Gid: export.Nobody, Door: fsapi.ParseDoor(Door), NoWait: true}
	c := Call{Context: ctx, RPC: r, layer: l, Who: nobody}
	if r.Flavor != rpcmsg.AuthSys {
		return c, r.Flavor == rpcmsg.AuthNone
	}
	s, err := rpcmsg.ParseSys(r.Cred)
	c.Who.Uid, c.Who.Gid, c.Who.Groups = s.Uid, s.Gid, s.Gids
	return c, err == nil
}

// Value implements context.Context.
func (c *Call) Value(key any) any {
	if key == (vfs.CallerKey{}) {
		return vfs.Caller{Door: Door, Address: vfs.AddressOf(c.RPC.Client), Uid: c.Who.Uid, HasUid: true}
	}
	if key == (vfs.SessionFenceKey{}) {
		return c.fence
	}
	return c.Context.Value(key)
}

// Target is a file that a call names.
type Target struct {
	Handle
	Rule  *export.Rule
	Terms export.Terms
	FS    vfs.FS
	Who   *fsapi.Cred // as the terms let the user be
	Was   fsapi.Attr  // when it was found
}

// Inode is the target's file.
func (t *Target) Inode() Inode { return Inode{t.Volume, t.Ino} }

// Beside is another file with the same terms, which has these attributes now. See also Call.Step.
func (t *Target) Beside(a *fsapi.Attr) *Target {
	o := *t
	o.Ino, o.Was = a.Ino, *a
	return &o
}

// WithRequest returns the target for the one change that executes r: see vfs.FS.CachedResult.
func (t *Target) WithRequest(r fsapi.RequestID) *Target {
	o := *t
	o.Who = new(*t.Who)
	o.Who.Call.Request = r
	return &o
}

// Attr is the attributes of the target now; nil where there are none any more. t may be nil.
func (t *Target) Attr(ctx context.Context) *fsapi.Attr {
	if t == nil {
		return nil
	}
	a, err := t.FS.Getattr(ctx, t.Ino)
	if err != nil {
		return nil
	}
	return &a
}

// Writable is fsapi.ReadOnly if the target lies in a read-only export.
func (t *Target) Writable() error { return t.Terms.Writable() }

// SameFS is fsapi.CrossDevice unless a link or rename may join two targets.
func (t *Target) SameFS(other *Target) error {
	if t.Volume != other.Volume {
		return fsapi.Errorf(fsapi.CrossDevice, "volumes %d and %d", t.Volume, other.Volume)
	}
	return t.Terms.Same(other.Terms)
}

// Find is the file of a filehandle, with or without a name. Its export may be read-only. Errors are those of Resolve.
func (c *Call) Find(filehandle []byte) (*Target, error) {
	h, x, err := c.layer.Resolve(c, c.RPC.Client, filehandle)
	if err != nil {
		return nil, err
	}
	return c.Reach(h, x)
}

// Reach is Find for a handle of an export that admits the client.
func (c *Call) Reach(h Handle, x *export.Rule) (*Target, error) {
	if users := c.layer.o.Users; users != nil && !slices.Contains(users, c.Who.Uid) {
		return nil, fsapi.Errorf(fsapi.Access, "this mount is not for uid %d", c.Who.Uid)
	}
	fs, err := x.Open(c, c.layer.o.Volumes, h.Volume, h.Root)
	if err != nil {
		return nil, Stale(err)
	}
	a, err := fs.Getattr(c, h.Ino)
	if err != nil {
		return nil, Stale(err)
	}
	return c.Step(&Target{Handle: h, Rule: x, FS: fs}, &a)
}

// Step is Target.Beside for a file that may lie in another nested export.
func (c *Call) Step(from *Target, a *fsapi.Attr) (*Target, error) {
	t, k := from.Beside(a), c.layer.checker
	var err error
	if t.Terms, err = k.Terms(c, c.layer.Exports(), c.mountOf(t), t.Ino); err != nil {
		return nil, Stale(err)
	}
	t.Who = new(k.As(c, t.Terms, c.Who))
	return t, nil
}

func (c *Call) mountOf(t *Target) *export.Mount {
	return &export.Mount{Rule: t.Rule, FS: t.FS, Volume: t.Volume, Root: t.Root, Client: c.RPC.Client}
}

// Mount is the handle of the directory at a clean path, which x covers. Errors are those of export.Checker.Mount.
func (c *Call) Mount(x *export.Rule, path string) (Handle, error) {
	m, _, err := c.layer.checker.Mount(c, c.layer.Exports(), x, c.RPC.Client, c.Who, path)
	return Handle{Volume: m.Volume, Export: x.ID, Root: m.Root, Ino: m.Root}, err
}

// MayUse is export.Checker.MayUse. Only attributes may be read without it, since a client's root needs those to mount.
func (c *Call) MayUse(t *Target) error {
	return Stale(c.layer.checker.MayUse(c, c.mountOf(t), t.Terms, t.Who))
}

// MayRemove is export.Checker.MayRemove.
func (c *Call) MayRemove(dir *Target, name string) error {
	return c.layer.checker.MayRemove(c, c.layer.Exports(), c.mountOf(dir), dir.Ino, name)
}

// Filehandle is that of a target.
func (c *Call) Filehandle(t *Target) []byte { return c.layer.Seal(t.Handle) }

// Named is fsapi.Stale if the target has no name any more.
func (t *Target) Named() error {
	if t.Was.Nlink == 0 {
		return fsapi.Errorf(fsapi.Stale, "inode %d was deleted", t.Ino)
	}
	return nil
}

// Readable is Named for the calls that a reader makes. It also accepts a file that a rename has
// just replaced, and one that has been read without a pause since then (N3). Clients see that
// it has no links, and look its name up again for the next open(2).
func (c *Call) Readable(t *Target) error {
	if t.Was.Nlink > 0 || c.layer.files.readsReplaced(t.Inode()) {
		return nil
	}
	if t.Was.Type != fsapi.TypeRegular {
		return t.Named()
	}
	f, err := t.FS.Open(c, t.server(), t.Ino, vfs.OpenRead|vfs.OpenReplaced|vfs.OpenScan)
	if err != nil {
		return Stale(err)
	}
	_ = f.Close() // nothing was written
	return nil
}

// server is the credentials for what the server does by itself on behalf of the target's client.
func (t *Target) server() *fsapi.Cred {
	return &fsapi.Cred{KernelChecked: true, NoAtime: true, Door: fsapi.ParseDoor(Door), Client: t.Who.Client, NoWait: true}
}

// Stale is the error of a file that a handle names: if it is not there, the handle is stale.
func Stale(err error) error {
	if err != nil && fsapi.KindOf(err) == fsapi.NotExist {
		return fsapi.Wrap(fsapi.Stale, err, "")
	}
	return err
}

// Spelling is the name that the volume has for one that a client sent for a directory.
func (c *Call) Spelling(dir *Target, name string) (string, error) {
	if !vfs.HasUnicodeVariants(name) {
		return name, nil
	}
	whole, err := c.layer.o.Volumes.Numbered(dir.Volume) // the export may not reach the root, which has the option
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

// Allowed is what the user may do with a file.
func (c *Call) Allowed(t *Target) (may Access) {
	dir := t.Was.Type == fsapi.TypeDirectory
	can := func(want uint32) bool { return t.FS.Access(c, t.Who, t.Ino, want) == nil }
	if can(4) {
		may |= AccessRead
	}
	if can(1) {
		if dir {
			may |= AccessLookup
		} else {
			may |= AccessExecute
		}
	}
	if t.Writable() == nil && can(2) {
		may |= AccessModify | AccessExtend
		if dir {
			may |= AccessDelete
		}
	}
	return may
}

// AfterDots is the cookie of "..", which every directory of a vfs.FS has second.
const AfterDots = vfs.AfterDots

// List is vfs.ResumeDir of a target.
func (c *Call) List(t *Target, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	dir, err := t.FS.OpenDir(c, t.Who, t.Ino)
	if err != nil {
		return err
	}
	defer dir.Close()
	return vfs.ResumeDir(c, dir, cookie, attrs, fn)
}
