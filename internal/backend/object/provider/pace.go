package provider

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// Pacer limits the bytes per second of all bodies that go in one direction. Safe for concurrent use.
type Pacer interface {
	// Piece returns the maximum number of bytes to transfer per Take, or 0 if there is currently no limit.
	Piece() int
	// Take waits until n bytes may pass. The only error is that of ctx.
	Take(ctx context.Context, n int64) error
}

// piece shortens p to the pacer's Piece, and reports whether a rate limit applies. pacer may be nil.
func piece(pacer Pacer, p []byte) (_ []byte, limited bool) {
	if pacer == nil {
		return p, false
	}
	n := pacer.Piece()
	if n == 0 {
		return p, false
	}
	return p[:min(n, len(p))], true
}

// uploadAttempt is the state of one attempt to send a body. It travels in the context because only the API
// knows which read of the body goes to the network: SDKs also read it for checksums and signatures.
type uploadAttempt struct {
	ctx   context.Context // of the attempt; the request may outlive it
	pacer Pacer           // nil: no limit
	sent  *atomic.Int64   // of the store
	left  atomic.Int64    // bytes of the object that are not counted in sent yet

	uplink        *uplink
	size          int64     // bytes of the object in this request
	priorityFrom  time.Time // guarded by uplink.mu
	priorityBytes int64     // bytes that larger uploads may send before its priority ends; guarded by uplink.mu
}

type uploadAttemptKey struct{}

// count adds n to the store's sent bytes. The total is capped at the payload's size, to exclude framing.
func (s *uploadAttempt) count(n int64) {
	s.sent.Add(min(n, max(s.left.Add(-n)+n, 0)))
}

// PaceBody wraps body so that reads are rate-limited and counted. An API calls it for the read that sends the
// body, with the context of Put, Part or Complete. With any other context it returns body unchanged.
func PaceBody(ctx context.Context, body io.Reader) io.Reader {
	if s, ok := ctx.Value(uploadAttemptKey{}).(*uploadAttempt); ok {
		return &pacedBody{ctx, s, body}
	}
	return body
}

// PaceRequest applies PaceBody to a request that is about to go to the transport.
func PaceRequest(r *http.Request) {
	if r.Body == nil || r.Body == http.NoBody {
		return
	}
	pace := func(body io.ReadCloser) io.ReadCloser {
		return struct {
			io.Reader
			io.Closer
		}{PaceBody(r.Context(), body), body}
	}
	r.Body = pace(r.Body)
	if again := r.GetBody; again != nil { // the transport repeats a request that met a closed connection
		r.GetBody = func() (io.ReadCloser, error) {
			body, err := again()
			if err != nil {
				return nil, err
			}
			return pace(body), nil
		}
	}
}

type pacedBody struct {
	ctx context.Context
	s   *uploadAttempt
	in  io.Reader
}

// Read implements io.Reader.
func (b *pacedBody) Read(p []byte) (int, error) {
	p, limited := piece(b.s.pacer, p)
	n, err := b.in.Read(p)
	if n > 0 {
		b.s.uplink.yield(b.s)
	}
	if limited && n > 0 {
		if err := b.s.pacer.Take(b.ctx, int64(n)); err != nil {
			return 0, err
		}
	}
	b.s.count(int64(n))
	b.s.uplink.charge(b.s, int64(n))
	// Check for cancellation only after counting. If awaitResponse has found bytes left and dropped the request, the
	// last bytes must not be sent: the provider could store the part after its upload was aborted, and bill for it.
	if ended := b.s.ctx.Err(); ended != nil && n > 0 {
		return 0, ended
	}
	return n, err
}

// download is one attempt of a get. The time that it waits for its pacer does not count against its
// timeout. It is for one goroutine.
type download struct {
	ctx     context.Context // ends at the timeout
	cancel  context.CancelCauseFunc
	timeout *time.Timer
	due     time.Time
	pacer   Pacer         // nil: no limit
	in      io.ReadCloser // nil: there is no body
}

func newDownload(ctx context.Context, limit time.Duration, pacer Pacer) *download {
	d := &download{pacer: pacer, due: time.Now().Add(limit)}
	d.ctx, d.cancel = context.WithCancelCause(ctx)
	d.timeout = time.AfterFunc(limit, func() { d.cancel(context.DeadlineExceeded) })
	return d
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	p, limited := piece(d.pacer, p)
	n, err := d.in.Read(p)
	if limited && n > 0 && d.timeout.Stop() {
		left := time.Until(d.due)
		if ended := d.pacer.Take(d.ctx, int64(n)); ended != nil {
			err = ended
		}
		d.due = time.Now().Add(left)
		d.timeout.Reset(left)
	}
	if err != nil && err != io.EOF && d.ctx.Err() != nil { //nolint:errorlint // readers return it bare
		err = context.Cause(d.ctx)
	}
	return n, err
}

func (d *download) end() {
	if d.in != nil {
		_ = d.in.Close() // a failure does not affect the bytes already read
	}
	d.timeout.Stop()
	d.cancel(nil)
}
