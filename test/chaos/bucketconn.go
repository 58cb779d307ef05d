package chaos

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var (
	errTimeout = fsapi.Errorf(fsapi.TimedOut, "the request timed out")
	errKilled  = fsapi.Errorf(fsapi.Fenced, "the process was killed") // of a kind that is not retried
)

// maxStrayDelay bounds requestOutcome.strayDelay.
const maxStrayDelay = 5 * time.Minute

// requestOutcome is the fault to inject into a bucket request.
type requestOutcome struct {
	latency time.Duration
	err     error
	applied bool // the request takes effect in spite of err
	// strayDelay is the time after which a change takes effect although it has failed or was abandoned; 0: never.
	strayDelay time.Duration
}

// bucketConn implements provider.API. It is the network between one process and a bucket.
type bucketConn struct {
	*objmem.Bucket
	proc    *process
	outcome func(objmem.Request) requestOutcome
	line    *line // nil: uploads take no time
}

// transfer blocks while a body is sent. It reads the body at that pace, since an upload that does not move is cancelled.
func (c *bucketConn) transfer(ctx context.Context, body *io.SectionReader) {
	if c.line == nil {
		return
	}
	paced := provider.PaceBody(ctx, io.NewSectionReader(body, 0, body.Size()))
	for packet := make([]byte, packetBytes); c.abandoned(ctx) == nil; {
		n, err := paced.Read(packet)
		if c.line.carry(ctx, n); err != nil { // the request reads the body again, and reports that
			return
		}
	}
}

func section(data []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data)))
}

// send delivers a request by calling apply. If changes is set, it may do so after it has returned.
func (c *bucketConn) send(ctx context.Context, r objmem.Request, changes bool, apply func(context.Context) error) error {
	p := c.proc
	p.pause.wait()
	if err := c.abandoned(ctx); err != nil {
		return err
	}
	p.beginCall(true)
	o := c.outcome(r)
	if o.latency > 0 {
		_ = clock.Sleep(ctx, clock.Real, o.latency) // abandoned checks ctx
	}
	c.delayIfPaused(r)
	err := c.abandoned(ctx)
	if err == nil && !o.applied {
		err = o.err
	}
	if err != nil {
		if changes && o.strayDelay > 0 && !p.noStrays {
			time.AfterFunc(o.strayDelay, func() { _ = apply(context.WithoutCancel(ctx)) }) // nobody gets the reply
		}
		return err
	}
	err = apply(context.WithoutCancel(ctx))
	p.pause.wait()
	return cmp.Or(c.abandoned(ctx), err, o.err)
}

// abandoned returns why the process no longer waits for a reply, or nil.
func (c *bucketConn) abandoned(ctx context.Context) error {
	if c.proc.dead.Load() {
		return errKilled
	}
	return ctx.Err()
}

// delayIfPaused handles a request that was in flight when its process was paused. It arrives at once, during the pause or after it.
func (c *bucketConn) delayIfPaused(r objmem.Request) {
	resumed := c.proc.pause.current()
	if resumed == nil {
		return
	}
	switch c.proc.draw(3, r.Op, r.Key) {
	case 0:
		<-resumed
	case 1:
		select {
		case <-resumed:
		case <-time.After(time.Duration(c.proc.draw(300, r.Op, r.Key)) * time.Second):
		}
	}
}

// Get implements provider.API.
func (c *bucketConn) Get(ctx context.Context, key string, off, n int64) (body io.ReadCloser, o object.Object, err error) {
	err = c.send(ctx, objmem.Request{Op: objmem.Get, Key: key, Len: int(n)}, false, func(ctx context.Context) (err error) {
		body, o, err = c.Bucket.Get(ctx, key, off, n)
		return err
	})
	if err != nil {
		body = nil
	}
	return body, o, err
}

// Head implements provider.API.
func (c *bucketConn) Head(ctx context.Context, key string) (o object.Object, mark provider.Mark, err error) {
	err = c.send(ctx, objmem.Request{Op: objmem.Head, Key: key}, false, func(ctx context.Context) (err error) {
		o, mark, err = c.Bucket.Head(ctx, key)
		return err
	})
	return o, mark, err
}

// Put implements provider.API.
func (c *bucketConn) Put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions) (object.Version, error) {
	data := make([]byte, body.Size())
	if _, err := body.ReadAt(data, 0); err != nil && err != io.EOF {
		return "", fsapi.Errorf(fsapi.Invalid, "read the body: %w", err)
	}
	c.transfer(ctx, body)
	return c.create(ctx, objmem.Request{Op: objmem.Put, Key: key, Len: len(data)}, func(ctx context.Context) (object.Version, error) {
		return c.Bucket.Put(ctx, key, section(data), o)
	})
}

// create is send for a request that creates an object, and returns its version.
func (c *bucketConn) create(ctx context.Context, r objmem.Request, fn func(context.Context) (object.Version, error)) (object.Version, error) {
	var mu sync.Mutex // a stray request sets v after the return
	var v object.Version
	err := c.send(ctx, r, true, func(ctx context.Context) error {
		got, err := fn(ctx)
		mu.Lock()
		defer mu.Unlock()
		v = got
		return err
	})
	mu.Lock()
	defer mu.Unlock()
	return v, err
}

// Delete implements provider.API.
func (c *bucketConn) Delete(ctx context.Context, keys []string) error {
	return c.send(ctx, objmem.Request{Op: objmem.Delete, Key: keys[0], Len: len(keys)}, true, func(ctx context.Context) error {
		return c.Bucket.Delete(ctx, keys)
	})
}

// List implements provider.API.
func (c *bucketConn) List(ctx context.Context, prefix, after, token string) (page provider.Page, err error) {
	err = c.send(ctx, objmem.Request{Op: objmem.List, Key: prefix}, false, func(ctx context.Context) (err error) {
		page, err = c.Bucket.List(ctx, prefix, after, token)
		return err
	})
	return page, err
}

// Begin implements provider.API.
func (c *bucketConn) Begin(ctx context.Context, key string, o provider.PutOptions) (provider.Upload, error) {
	var u provider.Upload
	err := c.send(ctx, objmem.Request{Op: objmem.Begin, Key: key}, false, func(ctx context.Context) (err error) {
		u, err = c.Bucket.Begin(ctx, key, o)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &connUpload{u, c, key}, nil
}

// connUpload is a multipart upload over a bucketConn.
type connUpload struct {
	provider.Upload
	conn *bucketConn
	key  string
}

// Part implements provider.Upload.
func (u *connUpload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	u.conn.transfer(ctx, body)
	return u.conn.send(ctx, objmem.Request{Op: objmem.Part, Key: u.key, Len: int(body.Size())}, false, func(ctx context.Context) error {
		return u.Upload.Part(ctx, n, body)
	})
}

// Complete implements provider.Upload.
func (u *connUpload) Complete(ctx context.Context, n int) (object.Version, error) {
	return u.conn.create(ctx, objmem.Request{Op: objmem.Complete, Key: u.key}, func(ctx context.Context) (object.Version, error) {
		return u.Upload.Complete(ctx, n)
	})
}

// Abort implements provider.Upload.
func (u *connUpload) Abort(ctx context.Context) error {
	return u.conn.send(ctx, objmem.Request{Op: objmem.Abort, Key: u.key}, false, u.Upload.Abort)
}
