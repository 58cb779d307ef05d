package follower

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Serve answers the reads of the node's doors from this process's metadata, until ctx or the connection ends. It owns
// conn. The caller has checked that the other end may read all files.
func (rs *Reads) Serve(ctx context.Context, conn net.Conn, pool *rpc.Pool) error {
	h := &partHandler{reads: rs, requests: map[uint64]*partRequest{}}
	srv, _, err := rpc.Accept(conn, versions(), pool, func(*rpc.Server, []byte) (rpc.Handler, []byte, error) { return h, nil, nil })
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, srv.Close)()
	return srv.Serve(h)
}

// partHandler serves one connection. Safe for concurrent use.
type partHandler struct {
	reads *Reads

	mu       sync.Mutex
	requests map[uint64]*partRequest // guarded by mu
}

type partRequest struct {
	*request
	open  sync.Once
	view  *view       // nil: there is no such volume
	timer *time.Timer // ends the request if its notice does not come, or came first
}

// Notice implements rpc.Handler.
func (h *partHandler) Notice(_ uint16, head []byte) {
	var q message.ViewCall
	if message.Unmarshal(head, &q) == nil {
		h.end(q.View)
	}
}

func (h *partHandler) end(id uint64) {
	h.mu.Lock()
	r := h.requests[id]
	delete(h.requests, id)
	h.mu.Unlock()
	if r != nil {
		r.timer.Stop()
		go r.end() // a cancelled call may still be using it
	}
}

func (h *partHandler) view(ctx context.Context, q *message.ViewCall) *view {
	h.mu.Lock()
	r := h.requests[q.View]
	if r == nil {
		id := q.View
		r = &partRequest{request: h.reads.newRequest(), timer: time.AfterFunc(2*maxPin, func() { h.end(id) })}
		h.requests[id] = r
	}
	h.mu.Unlock()
	r.open.Do(func() {
		if id, err := h.reads.barriers.replica.VolumeID(ctx, q.Volume); err == nil {
			r.view = r.request.view(ctx, Location{Volume: id})
		}
	})
	return r.view
}

// Call implements rpc.Handler.
func (h *partHandler) Call(ctx context.Context, c *rpc.Call) (a rpc.Reply, err error) {
	if !h.reads.barriers.replica.Following() {
		return a, errNotFollowing
	}
	var q message.ViewCall
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return a, err
	}
	ok, err := h.view(ctx, &q).try(func(s source) (err error) {
		a, err = answer(ctx, s, c, &q)
		return err
	})
	if !ok {
		return rpc.Reply{}, errAskLeader
	}
	return a, err
}

func answer(ctx context.Context, s source, c *rpc.Call, q *message.ViewCall) (a rpc.Reply, err error) {
	var found message.LookupReply
	var reply message.Message = &found
	switch c.Op {
	case opLookup:
		if found.Attr, _, err = s.lookup(ctx, &q.Cred, q.Ino, q.Name, nil); err == nil {
			found.XattrValues = xattrValues(ctx, s, found.Attr.Ino, q.Xattrs)
		}
	case opGetattr:
		found.Attr, err = s.getattr(ctx, q.Ino)
	case opGetxattr:
		a.Head, err = s.getxattr(ctx, &q.Cred, q.Ino, q.Name)
		return a, err
	case opAccess:
		return a, s.access(ctx, &q.Cred, q.Ino, q.Flags)
	case opParent:
		var l vfs.HardLink
		l, err = s.parent(ctx, q.Ino)
		reply = &message.Entries{List: []fsapi.Dirent{{Ino: l.Dir, Name: l.Name}}}
	case opReadFile:
		p, n := c.ReplyBuffer(int(min(max(q.N, 0), maxFileBytes))), 0
		found.Attr, n, err = s.readFile(ctx, &q.Cred, q.Ino, vfs.OpenFlags(q.Flags), p, q.Off)
		a.Data = p[:n]
	case opReadDir:
		reply, err = readPage(ctx, s, q)
	default:
		err = errAskLeader
	}
	if err != nil {
		return rpc.Reply{}, err
	}
	a.Head = message.Marshal(reply)
	return a, nil
}

// xattrValues is message.LookupReply.XattrValues.
func xattrValues(ctx context.Context, s source, ino fsapi.Ino, names []string) (values []*[]byte) {
	for _, name := range names {
		switch v, err := s.getxattr(ctx, fsapi.Root, ino, name); {
		case err == nil:
			values = append(values, &v)
		case errors.Is(err, fsapi.NoAttr):
			values = append(values, nil)
		default:
			return values
		}
	}
	return values
}

// readPage lists q.N entries. With 0, it only checks that the directory may be read.
func readPage(ctx context.Context, s source, q *message.ViewCall) (*message.Entries, error) {
	page := &message.Entries{End: true}
	if q.N <= 0 || len(q.Xattrs) != 1 {
		return page, s.readNames(ctx, &q.Cred, q.Ino, "", "", nil)
	}
	return page, s.readNames(vfs.WithNamesWanted(ctx, int(q.N)), &q.Cred, q.Ino, q.Name, q.Xattrs[0], func(e fsapi.Dirent, value []byte) bool {
		page.List, page.Values = append(page.List, e), append(page.Values, nil)
		if value != nil {
			page.Values[len(page.Values)-1] = &value
		}
		page.End = int64(len(page.List)) < min(q.N, maxPage)
		return page.End
	})
}
