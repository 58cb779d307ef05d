package provider

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// writer implements object.Writer. It buffers full parts for a single Put while the memory budget allows.
// Otherwise it switches to a multipart upload, and sends full parts in the background while the next is filled.
//
// A buffer is recycled only if its first attempt succeeded: after a failed attempt, the HTTP client may still
// be reading it.
type writer struct {
	s          *Store
	key        string
	opts       PutOptions
	partSize   int64
	multipart  bool  // use a multipart upload even if the object turns out small
	usesBudget bool  // registered with budget.open
	hint       int64 // expected size of the first part in bytes

	ctx      context.Context // of Create, ended by cancel
	cancel   context.CancelFunc
	inFlight sync.WaitGroup // parts being sent

	mu     sync.Mutex // contended only by Store.Close
	done   bool
	full   []part // buffered parts that precede part
	part   part   // being filled
	last   *part  // the short final part, which Complete may read; set by its goroutine, read after inFlight.Wait
	upload Upload // nil until a multipart upload has begun
	parts  int    // number of parts passed to send

	failed struct {
		sync.Mutex
		err error // first failure of a part
	}
}

var _ object.Writer = (*writer)(nil)

// Create implements object.Store. It does no I/O.
func (s *Store) Create(ctx context.Context, key string, size int64, cond object.Condition) (_ object.Writer, err error) {
	defer func() { err = s.fail("create", key, err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return nil, err
	}
	defer s.leave()
	w := &writer{s: s, key: key, opts: PutOptions{Cond: cond, Mark: newMark()}, partSize: s.opts.PartSize}
	w.multipart = size > max(w.partSize, s.budget.size())
	for size/w.partSize >= int64(s.traits.MaxParts) {
		w.partSize *= 2
	}
	w.opts.PartSize = w.partSize
	w.ctx, w.cancel = context.WithCancel(ctx)
	w.hint = min(max(size, 0), w.partSize)
	if w.usesBudget = !w.multipart && (size == 0 || size > w.partSize) && s.budget.size() > 0; w.usesBudget {
		s.budget.open()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writers[w] = struct{}{}
	return w, nil
}

// Write implements object.Writer.
func (w *writer) Write(p []byte) (n int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { err = w.s.fail("write", w.key, err) }()
	if w.done {
		return 0, errDone
	}
	for len(p) > 0 {
		k, err := w.prepare(len(p))
		if err != nil {
			return n, err
		}
		w.append(p[:k])
		p, n = p[k:], n+k
	}
	return n, nil
}

// WriteNoCopy implements object.Writer.
func (w *writer) WriteNoCopy(p []byte, done func()) (err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { err = w.s.fail("write", w.key, err) }()
	if w.done {
		return errDone
	}
	if len(p) == 0 {
		done()
		return nil
	}
	left := w.partSize - w.part.size%w.partSize // in the part that p begins in
	done = afterCalls(1+(max(int64(len(p))-left, 0)+w.partSize-1)/w.partSize, done)
	for len(p) > 0 {
		k, err := w.prepare(len(p))
		if err != nil {
			return err
		}
		w.part.add(p[:k:k], false, done)
		p = p[k:]
	}
	return nil
}

// prepare returns how many of n bytes fit into the current part, after starting a new part if it is full.
// Requires mu.
func (w *writer) prepare(n int) (int, error) {
	if err := w.err(); err != nil {
		return 0, err
	}
	if w.part.size == w.partSize {
		if err := w.next(); err != nil {
			return 0, err
		}
	}
	return int(min(int64(n), w.partSize-w.part.size)), nil
}

// next starts a new part. It buffers the full one if the budget allows, and otherwise sends all full parts.
// Requires mu.
func (w *writer) next() error {
	size := int64(len(w.full)+2) * w.partSize // with the new one
	if w.upload == nil && !w.multipart && size <= w.s.budget.size() && w.s.budget.reserve(w.ctx, w.partSize) {
		w.full = append(w.full, w.part)
		w.part = part{}
		return nil
	}
	if err := w.err(); err != nil {
		return err
	}
	return w.sendAll()
}

// sendAll sends the buffered parts and the current one, and releases their reservations. Requires mu.
func (w *writer) sendAll() error {
	for _, p := range append(w.full, w.part) {
		w.part = p
		if err := w.send(); err != nil {
			w.setFailure(err) // the parts are out of order now
			return err
		}
		if len(w.full) > 0 {
			w.full = w.full[1:]
			w.s.budget.release(w.partSize)
		}
	}
	return nil
}

// append copies p into the current part. Buffers grow by doubling while the object is small. Beyond smallPart,
// or after the first part, the rest of the part is allocated at once. Requires mu.
func (w *writer) append(p []byte) {
	if int64(len(p)) > w.part.available() {
		need := max(int64(len(p)), w.hint-w.part.size, w.part.size)
		if w.part.size+need > smallPart || w.parts > 0 || len(w.full) > 0 {
			need = w.partSize - w.part.size
		}
		own := w.s.buffers.get(need)
		w.part.add(own, true, func() { w.s.buffers.put(own) })
	}
	w.part.copy(p)
}

var errDone = fsapi.Errorf(fsapi.Closed, "the writer is done")

// send waits for an upload slot and starts sending the current part in the background. Requires mu.
func (w *writer) send() error {
	if err := w.begin(); err != nil {
		return err
	}
	if w.parts == w.s.traits.MaxParts {
		return fsapi.Errorf(fsapi.TooBig, "more than %d parts of %d bytes: open the store with larger parts", w.parts, w.partSize)
	}
	if w.s.traits.Serial {
		w.inFlight.Wait()
	}
	select {
	case w.s.slots <- struct{}{}:
	case <-w.ctx.Done():
		return w.err()
	}
	n, p := w.parts, w.part
	w.parts++
	w.part = part{}
	w.inFlight.Go(func() {
		defer func() { <-w.s.slots }()
		attempts, err := w.sendPart(n, &p)
		switch {
		case err != nil:
			w.setFailure(err)
		case attempts > 1: // a failed attempt may still be reading the part
		case p.size < w.partSize:
			w.last = &p
		default:
			p.free()
		}
	})
	return nil
}

// begin starts the multipart upload, unless it has begun.
func (w *writer) begin() error {
	if w.upload != nil {
		return nil
	}
	return w.s.request(w.ctx, &w.s.counts.puts, func(ctx context.Context) (err error) {
		w.upload, err = w.s.api.Begin(ctx, w.s.prefix+w.key, w.opts)
		return err
	})
}

func (w *writer) sendPart(n int, p *part) (attempts int, err error) {
	s := w.s
	counter := &s.counts.puts
	if s.traits.FreeParts {
		counter = &s.counts.free
	}
	moved := p.countReads()
	err = s.retryPaced(w.ctx, s.opts.Send, func() error {
		return s.upload(w.ctx, counter, payload{p.size, p.size, moved}, func(ctx context.Context) error {
			attempts++
			ctx, release := awaitResponse(ctx, s.opts.Timeout)
			defer release()
			return w.upload.Part(ctx, n, p.body())
		})
	})
	return attempts, err
}

// setFailure records the first failure and cancels the other parts.
func (w *writer) setFailure(err error) {
	w.failed.Lock()
	defer w.failed.Unlock()
	if w.failed.err == nil {
		w.failed.err = err
		w.cancel()
	}
}

func (w *writer) failure() error {
	w.failed.Lock()
	defer w.failed.Unlock()
	return w.failed.err
}

// err returns the failure of a part or the error of the writer's context, if any.
func (w *writer) err() error {
	if err := w.failure(); err != nil {
		return err
	}
	return w.ctx.Err()
}

// Commit implements object.Writer.
func (w *writer) Commit(ctx context.Context) (v object.Version, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { err = w.s.fail("commit", w.key, err) }()
	if w.done {
		return "", errDone
	}
	if err := w.s.enter(ctx); err != nil {
		w.drop()
		return "", err
	}
	defer w.s.leave()
	if v, err = w.commit(ctx); err != nil {
		w.drop()
		return "", err
	}
	w.end()
	return v, nil
}

func (w *writer) commit(ctx context.Context) (object.Version, error) {
	if err := w.err(); err != nil { // a Write may have been cut short
		return "", err
	}
	if w.upload == nil && (!w.multipart || w.part.size == 0) { // buffered parts imply !w.multipart
		return w.put(ctx)
	}
	stop := context.AfterFunc(ctx, w.cancel)
	defer stop()
	if w.part.size > 0 {
		if err := w.send(); err != nil {
			return "", errors.Join(ctx.Err(), err)
		}
	}
	w.inFlight.Wait()
	if err := w.failure(); err != nil {
		return "", errors.Join(ctx.Err(), err)
	}
	failed, moved := false, new(atomic.Int64) // Complete may send the last part
	if w.last != nil {
		moved = w.last.moved
	}
	v, err := w.s.write(ctx, w.key, w.opts, payload{maxSize: w.partSize, moved: moved}, func(ctx context.Context) (object.Version, error) {
		v, err := w.upload.Complete(ctx, w.parts)
		failed = failed || err != nil
		return v, err
	})
	if !failed && err == nil && w.last != nil {
		w.last.free()
	}
	if errors.Is(err, fsapi.NotExist) {
		return "", fsapi.Errorf(fsapi.IO, "the upload was aborted by the provider or by another client: %w", err)
	}
	return v, err
}

// put writes the object in one request.
func (w *writer) put(ctx context.Context) (object.Version, error) {
	if len(w.full) > 0 {
		defer w.s.budget.send(int64(len(w.full)) * w.partSize)()
	}
	p, failed := joinParts(w.full, w.part), false
	w.full = nil
	v, err := w.s.write(ctx, w.key, w.opts, payload{p.size, p.size, p.countReads()}, func(ctx context.Context) (object.Version, error) {
		v, err := w.s.api.Put(ctx, w.s.prefix+w.key, p.body(), w.opts)
		failed = failed || err != nil
		return v, err
	})
	if !failed && err == nil { // a failed attempt may still be reading the part
		p.free()
	}
	return v, err
}

// Abort implements object.Writer.
func (w *writer) Abort() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.done {
		w.drop()
	}
}

// drop ends the writer and aborts its multipart upload. If the abort fails, the parts are left to the bucket's
// lifecycle rule for incomplete uploads.
func (w *writer) drop() {
	w.end()
	if w.upload == nil {
		return
	}
	_ = w.s.request(context.WithoutCancel(w.ctx), &w.s.counts.deletes, w.upload.Abort)
}

// end stops the parts that are being sent, and waits for the responses to those that were sent.
func (w *writer) end() {
	if len(w.full) > 0 {
		w.s.budget.release(int64(len(w.full)) * w.partSize)
	}
	if w.usesBudget {
		w.s.budget.close()
	}
	w.done, w.full, w.part = true, nil, part{}
	w.cancel()
	w.inFlight.Wait()
	w.s.mu.Lock()
	defer w.s.mu.Unlock()
	delete(w.s.writers, w)
}
