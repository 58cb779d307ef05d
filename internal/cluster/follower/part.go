package follower

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A node's part in a further metadata group is a process of its own. The node's doors call its source over a local socket.

// DialPart connects to Reads.Serve of this node's part in a group.
type DialPart func(ctx context.Context, group uint32) (net.Conn, error)

// The calls, each with a message.ViewCall. Both ends run the same program.
const (
	opLookup   uint16 = iota + 1 // message.LookupReply
	opGetattr                    // the same
	opGetxattr                   // the value
	opAccess                     // nothing
	opParent                     // message.Entries with one name
	opReadFile                   // message.LookupReply, and the bytes as data
	opReadDir                    // message.Entries
	noticeEnd
)

func versions() rpc.Versions { return rpc.Versions{Min: message.MinVersion, Max: message.Version} }

// errNotFollowing says that a part cannot answer any call at present.
var errNotFollowing = fsapi.Errorf(fsapi.NotSupported, "this node has no copy of the group's metadata, or leads it")

// partPause is how long no part is asked that could not be reached, or does not follow.
const partPause = time.Second

// parts are the links to this node's parts. Safe for concurrent use.
type parts struct {
	dial     DialPart
	lastView atomic.Uint64

	mu    sync.Mutex
	links map[uint32]*partLink // guarded by mu
}

// partLink is guarded by parts.mu.
type partLink struct {
	client    *rpc.Client
	notBefore time.Time
}

// client returns the connection to a part. If there is none, it returns nil and connects in the background.
func (ps *parts) client(group uint32) *rpc.Client {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	l := ps.links[group]
	if l == nil {
		l = new(partLink)
		ps.links[group] = l
	}
	switch {
	case time.Now().Before(l.notBefore):
	case l.client != nil && !chans.IsClosed(l.client.Done()):
		return l.client
	default:
		l.notBefore = time.Now().Add(partPause)
		go ps.connect(group, l)
	}
	return nil
}

func (ps *parts) connect(group uint32, l *partLink) {
	ctx, cancel := context.WithTimeout(context.Background(), partPause/2)
	defer cancel()
	conn, err := ps.dial(ctx, group)
	if err != nil {
		return
	}
	c, _, err := rpc.Connect(ctx, conn, versions(), nil, func(uint16, []byte) {})
	if err != nil {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if l.client != nil {
		l.client.Close()
	}
	l.client, l.notBefore = c, time.Time{}
}

func (ps *parts) pause(group uint32) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.links[group].notBefore = time.Now().Add(partPause)
}

// Close ends the connections to the node's parts.
func (rs *Reads) Close() {
	rs.parts.mu.Lock()
	defer rs.parts.mu.Unlock()
	for _, l := range rs.parts.links {
		if l.client != nil {
			l.client.Close()
		}
	}
}

// openPartLocked returns a volume of a further group, or nil. REQUIRES q.mu.
func (q *request) openPartLocked(at Location) source {
	ps := &q.reads.parts
	c := ps.client(at.Group)
	if c == nil {
		return nil
	}
	p := &part{parts: ps, client: c, at: at, view: ps.lastView.Add(1), deadline: q.deadline}
	q.releases = append(q.releases, func() { _ = c.Notify(noticeEnd, message.Marshal(&message.ViewCall{View: p.view})) }) // else the connection has ended
	return p
}

// part is a source in another process.
type part struct {
	parts    *parts
	client   *rpc.Client
	at       Location
	view     uint64
	deadline time.Time
}

// call returns the head of the reply, which it also decodes into reply unless that is nil.
func (p *part) call(ctx context.Context, op uint16, q message.ViewCall, reply message.Message, into []byte) (head []byte, n int, err error) {
	ctx, cancel := context.WithDeadline(ctx, p.deadline)
	defer cancel()
	q.View, q.Volume = p.view, p.at.Name
	head, n, err = p.client.Call(ctx, op, message.Marshal(&q), nil, into)
	switch {
	case errors.Is(err, fsapi.NotSupported), errors.Is(err, context.DeadlineExceeded):
		p.parts.pause(p.at.Group)
	case err == nil && reply != nil:
		err = message.Unmarshal(head, reply)
	}
	return head, n, err
}

func (p *part) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (fsapi.Attr, vfs.Xattrs, error) {
	var r message.LookupReply
	_, _, err := p.call(ctx, opLookup, message.ViewCall{Cred: *c, Ino: dir, Name: name, Xattrs: xattrs}, &r, nil)
	return r.Attr, vfs.Xattrs{Ino: r.Attr.Ino, Names: xattrs, Values: r.XattrValues}, err
}

func (p *part) getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	var r message.LookupReply
	_, _, err := p.call(ctx, opGetattr, message.ViewCall{Ino: ino}, &r, nil)
	return r.Attr, err
}

func (p *part) getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	value, _, err := p.call(ctx, opGetxattr, message.ViewCall{Cred: *c, Ino: ino, Name: name}, nil, nil)
	return value, err
}

func (p *part) access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	_, _, err := p.call(ctx, opAccess, message.ViewCall{Cred: *c, Ino: ino, Flags: want}, nil, nil)
	return err
}

func (p *part) parent(ctx context.Context, ino fsapi.Ino) (vfs.HardLink, error) {
	var r message.Entries
	if _, _, err := p.call(ctx, opParent, message.ViewCall{Ino: ino}, &r, nil); err != nil {
		return vfs.HardLink{}, err
	}
	return vfs.HardLink{Dir: r.List[0].Ino, Name: r.List[0].Name}, nil
}

func (p *part) readFile(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, into []byte, off int64) (fsapi.Attr, int, error) {
	var r message.LookupReply
	_, n, err := p.call(ctx, opReadFile, message.ViewCall{Cred: *c, Ino: ino, Flags: uint32(flags), Off: off, N: int64(len(into))}, &r, into)
	return r.Attr, n, err
}

// The entries that one call lists. With their extended attributes they fit into rpc.MaxHead.
const (
	firstPage = 16
	maxPage   = 128
)

func (p *part) readNames(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	q := message.ViewCall{Cred: *c, Ino: ino, Name: after, Xattrs: []string{xattr}}
	for page := vfs.NamesWanted(ctx, firstPage); ; page *= 2 {
		if page = min(page, maxPage); fn != nil {
			q.N = int64(page)
		}
		var r message.Entries
		if _, _, err := p.call(ctx, opReadDir, q, &r, nil); err != nil {
			return err
		}
		for i, e := range r.List {
			var value []byte
			if r.Values[i] != nil {
				value = *r.Values[i]
			}
			if q.Name = e.Name; !fn(e, value) {
				return nil
			}
		}
		if r.End {
			return nil
		}
	}
}
