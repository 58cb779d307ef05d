package ninep

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// request is a T-message in flight. It is also the context of its vfs calls, which Tflush cancels.
type request struct {
	c      *conn
	tag    uint16
	in     ninep.Message
	buffer *window.Piece // data buffer of a Tread, Treaddir or Twrite; otherwise nil
	data   []byte        // the encoded reply, if it was built in buffer

	flushes    []uint16 // tags of the Tflush messages that wait for it; guarded by c.mu
	leftWindow bool     // it no longer counts against the window; see awaitLock

	mu        sync.Mutex
	cancelled bool          // guarded by mu
	done      chan struct{} // created on first use; guarded by mu
}

var _ context.Context = (*request)(nil)

// Deadline implements context.Context.
func (*request) Deadline() (t time.Time, ok bool) { return t, false }

// Value implements context.Context.
func (r *request) Value(key any) any {
	if key != (vfs.CallerKey{}) {
		return nil
	}
	return vfs.Caller{Door: doorName, Address: vfs.AddressOf(r.c.Client)}
}

// Done implements context.Context.
func (r *request) Done() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done == nil {
		r.done = make(chan struct{})
		if r.cancelled {
			close(r.done)
		}
	}
	return r.done
}

// Err implements context.Context.
func (r *request) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelled {
		return context.Canceled
	}
	return nil
}

func (r *request) cancel() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cancelled {
		return
	}
	r.cancelled = true
	if r.done != nil {
		close(r.done)
	}
}

// replyBufferSize returns the maximum size of the reply to a Tread or Treaddir, and 0 for other requests.
func (r *request) replyBufferSize() int {
	count := uint32(0)
	switch in := r.in.(type) {
	case *ninep.Tread:
		count = in.Count
	case *ninep.Treaddir:
		count = in.Count
	default:
		return 0
	}
	return int(min(uint64(r.c.msize), uint64(count)+ninep.DataHeaderSize))
}

// serve executes the request and sends its reply.
func (r *request) serve() {
	out, err := r.run()
	r.finish(out, err)
}

// finish sends the reply, or an Rlerror if err is set, and frees the request.
func (r *request) finish(out ninep.Message, err error) {
	if err != nil {
		e := errno(err)
		out, r.data = &ninep.Rlerror{Errno: e}, nil
		if e == ninep.EIO {
			r.c.d.o.Log.Warn("9p: a request failed", "client", r.c.Name(), "request", r.in.Type(), "err", err)
		}
	}
	r.c.sendReply(r, out, r.data)
	r.free()
}

// free returns the request's buffer and its slot to the window.
func (r *request) free() {
	if r.buffer != nil {
		r.c.window.Put(r.buffer)
	}
	if !r.leftWindow {
		r.c.window.Leave()
	}
}

// run dispatches the request to its handler.
func (r *request) run() (ninep.Message, error) {
	switch in := r.in.(type) {
	case *ninep.Tauth:
		return nil, fsapi.Errorf(fsapi.NotSupported, "no authentication is required")
	case *ninep.Tattach:
		return r.attach(in)
	case *ninep.Twalk:
		return r.walk(in)
	case *ninep.Tclunk:
		return &ninep.Rclunk{}, r.clunk(in)
	case *ninep.Tgetattr:
		return r.getattr(in)
	case *ninep.Tsetattr:
		return r.setattr(in)
	case *ninep.Tstatfs:
		return r.statfs(in)
	case *ninep.Tlopen:
		return r.open(in)
	case *ninep.Tlcreate:
		return r.create(in)
	case *ninep.Tread:
		return r.read(in)
	case *ninep.Twrite:
		return r.write(in)
	case *ninep.Treaddir:
		return r.readdir(in)
	case *ninep.Tfsync:
		return r.fsync(in)
	case *ninep.Tsymlink:
		return r.symlink(in)
	case *ninep.Tmknod:
		return r.mknod(in)
	case *ninep.Tmkdir:
		return r.mkdir(in)
	case *ninep.Treadlink:
		return r.readlink(in)
	case *ninep.Tlink:
		return r.link(in)
	case *ninep.Trename:
		return r.rename(in)
	case *ninep.Trenameat:
		return r.renameat(in)
	case *ninep.Tunlinkat:
		return r.unlinkat(in)
	case *ninep.Tremove:
		return r.remove(in)
	case *ninep.Txattrwalk:
		return r.xattrwalk(in)
	case *ninep.Txattrcreate:
		return r.xattrcreate(in)
	case *ninep.Tlock:
		return r.lock(in)
	case *ninep.Tgetlock:
		return r.getlock(in)
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "unsupported request type %d", r.in.Type())
}
