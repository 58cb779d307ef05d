package nfs

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// call is one of NFS.
type call struct {
	context.Context
	d *Door
	r *oncrpc.Request

	who fsapi.Cred // as the client says, and the export lets it

	key callKey // of a call that must not happen twice
	// again: an earlier server carried it out, and the client heard no reply. That what it is
	// to make exists, or what it is to take away does not, is no error then.
	again bool
	// unsettled: the reply only asks the client to call again, and must not be kept.
	unsettled bool

	guest   *guest          // nil: the call was not admitted to change anything
	session fsapi.SessionID // vfs.Request.Session
}

// Value implements context.Context.
func (c *call) Value(key any) any {
	if key == (vfs.CallerKey{}) {
		return vfs.Caller{Door: door, Address: vfs.AddressOf(c.r.Client), Uid: c.who.Uid, Known: true}
	}
	if key == (vfs.RequestKey{}) {
		return vfs.Request{ID: c.requestID(), Session: c.session}
	}
	return c.Context.Value(key)
}

// procedure is what a call does. The results of one that fails begin with the status, too.
type procedure struct {
	run func(c *call)
	// once: what it does must not happen twice.
	once bool
}

// procedures are those of NFS.
func procedures() [nfs3.ProcCommit + 1]procedure {
	return [...]procedure{
		nfs3.ProcGetattr:     {run: (*call).getattr},
		nfs3.ProcSetattr:     {run: (*call).setattr, once: true},
		nfs3.ProcLookup:      {run: (*call).lookup},
		nfs3.ProcAccess:      {run: (*call).access},
		nfs3.ProcReadlink:    {run: (*call).readlink},
		nfs3.ProcRead:        {run: (*call).read},
		nfs3.ProcWrite:       {run: (*call).write},
		nfs3.ProcCreate:      {run: (*call).create, once: true},
		nfs3.ProcMkdir:       {run: (*call).mkdir, once: true},
		nfs3.ProcSymlink:     {run: (*call).symlink, once: true},
		nfs3.ProcMknod:       {run: (*call).mknod, once: true},
		nfs3.ProcRemove:      {run: (*call).remove, once: true},
		nfs3.ProcRmdir:       {run: (*call).rmdir, once: true},
		nfs3.ProcRename:      {run: (*call).rename, once: true},
		nfs3.ProcLink:        {run: (*call).link, once: true},
		nfs3.ProcReaddir:     {run: (*call).readdir},
		nfs3.ProcReaddirplus: {run: (*call).readdirplus},
		nfs3.ProcFsstat:      {run: (*call).fsstat},
		nfs3.ProcFsinfo:      {run: (*call).fsinfo},
		nfs3.ProcPathconf:    {run: (*call).pathconf},
		nfs3.ProcCommit:      {run: (*call).commit},
	}
}

var table = procedures()

// weigh says how many bytes the results of a call may take.
func weigh(r *oncrpc.Request) int {
	args := r.Args // a copy, which is read instead
	switch r.Procedure {
	case nfs3.ProcRead:
		return readHeader + int(min(nfs3.ReadRead(&args).Count, MaxTransfer))
	case nfs3.ProcReaddir, nfs3.ProcReaddirplus:
		return int(min(nfs3.ReadReaddir(&args, r.Procedure == nfs3.ProcReaddirplus).Most, MaxTransfer))
	}
	return 1 << 10
}

// serve answers the calls of NFS.
func (d *Door) serve(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	if int(r.Procedure) >= len(table) {
		return rpcmsg.ProcUnavail
	}
	p := &table[r.Procedure]
	c := &call{Context: ctx, d: d, r: r}
	var ok bool
	if c.who, ok = credOf(r); !ok {
		return r.Refuse(rpcmsg.AuthBadCred)
	}
	run := func() rpcmsg.AcceptStat {
		if p.run(c); c.guest != nil {
			c.guest.End()
		}
		if r.Args.End() != nil {
			return rpcmsg.GarbageArgs
		}
		return rpcmsg.Success
	}
	if p.once {
		c.key = keyOf(r)
		c.again = d.past.has(c.key)
		return d.replies.once(c.key, r, run, func() bool { return !c.unsettled })
	}
	return run()
}

// credOf is who the client says that its user is; nobody without credentials.
func credOf(r *oncrpc.Request) (fsapi.Cred, bool) {
	nobody := fsapi.Cred{Uid: export.Nobody, Gid: export.Nobody, Door: door}
	if r.Flavor == rpcmsg.AuthNone {
		return nobody, true
	}
	if r.Flavor != rpcmsg.AuthSys {
		return nobody, false
	}
	s, err := rpcmsg.ParseSys(r.Cred)
	return fsapi.Cred{Uid: s.Uid, Gid: s.Gid, Groups: s.Gids, Door: door}, err == nil
}

// target is a file that a call names.
type target struct {
	handle
	x   *export.Rule
	fs  vfs.FS
	who *fsapi.Cred // as the export lets him be
	was fsapi.Attr  // when the call came
}

// find is the file of a handle, which is stale once the file has no name any more. Its export
// may be read-only.
func (c *call) find(filehandle []byte) (*target, error) {
	t, err := c.findAny(filehandle)
	if err == nil && t.was.Nlink == 0 {
		return nil, errDeleted(t.ino)
	}
	return t, err
}

// findReadable is find for the calls that a reader makes. It also finds a file that a rename has
// just replaced, and one that has been read without a pause since then (N3). Clients see that
// it has no links, and look its name up again for the next open(2).
func (c *call) findReadable(filehandle []byte) (*target, error) {
	t, err := c.findAny(filehandle)
	if err != nil || t.was.Nlink > 0 || c.d.files.readsReplaced(inode{t.volume, t.ino}) {
		return t, err
	}
	if t.was.Type != fsapi.TypeRegular {
		return nil, errDeleted(t.ino)
	}
	f, err := t.fs.Open(c, &fsapi.Cred{Checked: true, NoTime: true, Door: door}, t.ino, vfs.OpenRead|vfs.OpenReplaced)
	if err != nil {
		return nil, stale(err)
	}
	_ = f.Close() // nothing was written
	return t, nil
}

func errDeleted(ino fsapi.Ino) error { return fsapi.Errorf(fsapi.Stale, "inode %d was deleted", ino) }

// findAny is the file of a handle, with or without a name.
func (c *call) findAny(filehandle []byte) (*target, error) {
	if c.r.Args.End() != nil { // the reply will say so
		return nil, errBadHandle
	}
	if users := c.d.o.Users; users != nil && !slices.Contains(users, c.who.Uid) {
		return nil, fsapi.Errorf(fsapi.Access, "this mount is not for uid %d", c.who.Uid)
	}
	h, x, err := c.d.resolve(c, c.r, filehandle)
	if err != nil {
		return nil, err
	}
	fs, err := x.Open(c, c.d.o.Volumes, h.volume, h.root)
	if err != nil {
		return nil, stale(err)
	}
	a, err := fs.Getattr(c, h.ino)
	if err != nil {
		return nil, stale(err)
	}
	who := x.As(c.who)
	return &target{h, x, fs, &who, a}, nil
}

// stale is the error of a file that a handle names: if it is not there, the handle is stale.
func stale(err error) error {
	if err != nil && fsapi.KindOf(err) == fsapi.NotExist {
		return fsapi.Wrap(fsapi.Stale, err, "")
	}
	return err
}

// change is find for a file that is to be changed.
func (c *call) change(filehandle []byte) (*target, error) {
	t, err := c.writable(filehandle)
	if err == nil {
		err = c.admit(t.volume)
	}
	return t, err
}

// writable is find in an export that is not read-only.
func (c *call) writable(filehandle []byte) (*target, error) {
	t, err := c.find(filehandle)
	if err == nil && t.x.ReadOnly {
		return t, fsapi.Errorf(fsapi.ReadOnly, "export %s is read-only", t.x.Path)
	}
	return t, err
}

// attr is the attributes of the target now; nil where there are none any more.
func (t *target) attr(ctx context.Context) *fsapi.Attr {
	if t == nil {
		return nil
	}
	a, err := t.fs.Getattr(ctx, t.ino)
	if err != nil {
		return nil
	}
	return &a
}

// seal is the handle of another file beside the target.
func (c *call) seal(t *target, ino fsapi.Ino) []byte {
	h := t.handle
	h.ino = ino
	return c.d.handles.seal(h)
}

// status begins the results. What is wrong with the file that a handle stands for is wrong
// with the handle.
func (c *call) status(err error) {
	s := statusOf(err)
	switch {
	case errors.Is(err, errBadHandle):
		s = nfs3.BadHandle
	case errors.Is(err, vfs.ErrSessionEnded): // the client calls again, if it is still here, on a connection that arrives anew
		c.guest.Cut()
		s = nfs3.Jukebox
	case c.d.o.Remote && errors.Is(err, fsapi.Lost): // the call was under way when the session ended
		s = nfs3.Jukebox
	}
	c.unsettled = s == nfs3.Jukebox
	if s == nfs3.IO || s == nfs3.Jukebox && fsapi.KindOf(err) != fsapi.Interrupted {
		c.d.o.Log.Warn("nfs: a call failed", "client", c.r.Client, "procedure", c.r.Procedure, "err", err)
	}
	c.r.Results = xdr.AppendUint32(c.r.Results, uint32(s))
}

// post appends attributes after an operation; a may be nil.
func (c *call) post(t *target, a *fsapi.Attr) {
	if a == nil {
		c.r.Results = nfs3.AppendPost(c.r.Results, nil)
		return
	}
	n := attrOf(t.volume, a)
	c.r.Results = nfs3.AppendPost(c.r.Results, &n)
}

// wcc appends what the target was like before and after a call that changed it so many times.
// Clients take the first for what they know, so that it must not be there if somebody else
// changed the target in between.
func (c *call) wcc(t *target, changes uint64) {
	after := t.attr(c)
	if after == nil {
		c.r.Results = nfs3.AppendWcc(c.r.Results, nil, nil)
		return
	}
	n := attrOf(t.volume, after)
	var b *nfs3.Before
	if after.Change == t.was.Change+changes || changes == 1 && after.Type == fsapi.TypeRegular && vfs.WroteOnce(t.was.Change, after.Change) {
		b = &nfs3.Before{Size: uint64(t.was.Size), Mtime: nfs3.TimeOf(t.was.Mtime), Ctime: nfs3.TimeOf(t.was.Ctime)}
	}
	c.r.Results = nfs3.AppendWcc(c.r.Results, b, &n)
}

// settle makes durable what a call did to a volume's names and attributes (N1), where it
// succeeded.
func (c *call) settle(t *target, err error) error {
	if err != nil {
		return err
	}
	c.carried()
	return c.d.settle(c, t.volume)
}

// carried remembers that the call was carried out. It comes before the flush, during which a
// server is most likely to be when it ends.
func (c *call) carried() {
	if err := c.d.past.add(c.key); err != nil {
		c.d.o.Log.Warn("nfs: cannot record a call: if the server stops now, its client may see an error", "err", err)
	}
}

// isAgain reports whether err only says that an earlier server did what the call asks for.
func (c *call) isAgain(err error, done fsapi.Kind) bool {
	return c.again && err != nil && fsapi.KindOf(err) == done
}
