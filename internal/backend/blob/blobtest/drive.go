// Package blobtest provides fakes for the tests of package blob and its users: an in-memory drive whose blobs
// can be damaged, and fixed encryption keys.
//
// It owns nothing durable. It must not be used outside tests.
package blobtest

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Drive is an in-memory drive.Drive with fault injection. Its methods are safe for concurrent use, but the
// hooks Fail, OnRead and Now are read without a lock. Methods that are not part of drive.Drive bypass Fail.
type Drive struct {
	info drive.Info
	// Fail, if set, is called before each operation, and a non-nil result fails it. op is the name of the drive's
	// method, or "Write" or "Commit" for a writer.
	Fail func(op, name string) error
	// OnRead, if set, is called with the number of bytes that each ReadAt requests.
	OnRead func(n int)
	// Now supplies the creation time of blobs. The default is time.Now.
	Now func() time.Time

	mu    sync.Mutex
	blobs map[string]storedBlob // guarded by mu
	avail int64                 // guarded by mu
	spare [][]byte              // buffers that Clear has freed; guarded by mu
}

type storedBlob struct {
	data    []byte
	created time.Time
}

var _ drive.Drive = (*Drive)(nil)

// NewDrive returns an empty drive in the tier "hot", with a failure domain of its own and 1 TiB available.
func NewDrive(id fsapi.DriveID) *Drive {
	return &Drive{
		info:  drive.Info{ID: id, Name: "d" + id.String()[14:], Kind: "mem", Tier: "hot", Domain: id.String()},
		blobs: make(map[string]storedBlob), avail: 1 << 40,
	}
}

// With sets the tier and the failure domain, and returns d. Call it before the drive is in use.
func (d *Drive) With(tier, domain string) *Drive {
	d.info.Tier, d.info.Domain = tier, domain
	return d
}

// OnNode sets the node that Info reports, and returns d. Call it before the drive is in use.
func (d *Drive) OnNode(name string) *Drive {
	d.info.Node = name
	return d
}

// OfKind sets the kind that Info reports, and returns d. Call it before the drive is in use.
func (d *Drive) OfKind(kind string) *Drive {
	d.info.Kind = kind
	return d
}

// SetAvail sets the free space that Capacity reports, in bytes. Writes neither reduce it nor are limited by it.
func (d *Drive) SetAvail(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.avail = n
}

// Damage replaces the bytes of a blob with the result of fn, which may modify its argument but must not retain it.
func (d *Drive) Damage(name string, fn func(data []byte) []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.blobs[name]
	b.data = fn(slices.Clone(b.data))
	d.blobs[name] = b
}

// Put stores a copy of data, replacing any blob of that name.
func (d *Drive) Put(name string, data []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.blobs[name] = storedBlob{slices.Clone(data), d.now()}
}

// Remove deletes a blob to simulate its loss.
func (d *Drive) Remove(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.blobs, name)
}

// Clear removes all blobs. Later writers reuse their memory.
func (d *Drive) Clear() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for n, b := range d.blobs {
		d.spare = append(d.spare, b.data[:0])
		delete(d.blobs, n)
	}
}

// Names returns the names of all blobs, sorted.
func (d *Drive) Names() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.blobs))
}

// Bytes returns a copy of a blob, or nil if it does not exist.
func (d *Drive) Bytes(name string) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.blobs[name].data)
}

func (d *Drive) now() time.Time {
	if d.Now != nil {
		return d.Now()
	}
	return time.Now()
}

func (d *Drive) fail(op, name string) error {
	if d.Fail == nil {
		return nil
	}
	return d.Fail(op, name)
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.info }

func (d *Drive) get(op, name string) (storedBlob, error) {
	if err := d.fail(op, name); err != nil {
		return storedBlob{}, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b, ok := d.blobs[name]
	if !ok {
		return b, fsapi.Errorf(fsapi.NotExist, "%s: no blob %s", d.info.Name, name)
	}
	return b, nil
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(_ context.Context, name string, off int64, p []byte) (int, error) {
	if d.OnRead != nil {
		d.OnRead(len(p))
	}
	b, err := d.get("ReadAt", name)
	if err != nil {
		return 0, err
	}
	if off >= int64(len(b.data)) {
		return 0, io.EOF
	}
	n := copy(p, b.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Stat implements drive.Drive.
func (d *Drive) Stat(_ context.Context, name string) (drive.Blob, error) {
	b, err := d.get("Stat", name)
	return drive.Blob{Name: name, Size: int64(len(b.data)), Created: b.created}, err
}

// List implements drive.Drive.
func (d *Drive) List(_ context.Context, prefix, after string, fn func(drive.Blob) error) error {
	if err := d.fail("List", prefix); err != nil {
		return err
	}
	for _, n := range d.Names() {
		if !strings.HasPrefix(n, prefix) || n <= after {
			continue
		}
		d.mu.Lock()
		b, ok := d.blobs[n]
		d.mu.Unlock()
		if !ok {
			continue
		}
		if err := fn(drive.Blob{Name: n, Size: int64(len(b.data)), Created: b.created}); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
	return nil
}

// Delete implements drive.Drive.
func (d *Drive) Delete(_ context.Context, name string) error {
	if _, err := d.get("Delete", name); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.blobs, name)
	return nil
}

// Capacity implements drive.Drive.
func (d *Drive) Capacity(context.Context) (drive.Capacity, error) {
	if err := d.fail("Capacity", ""); err != nil {
		return drive.Capacity{}, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return drive.Capacity{Total: 1 << 41, Used: 1<<41 - d.avail, Avail: d.avail}, nil
}

// Replace implements drive.Drive.
func (d *Drive) Replace(_ context.Context, name string, data []byte) error {
	if err := d.fail("Replace", name); err != nil {
		return err
	}
	d.Put(name, data)
	return nil
}

// Close implements drive.Drive.
func (d *Drive) Close() error { return nil }

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, _ int64) (drive.Writer, error) {
	if err := d.fail("Create", name); err != nil {
		return nil, err
	}
	w := &writer{d: d, name: name, rewrite: drive.IsRewrite(ctx, name)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := len(d.spare); n > 0 {
		w.data, d.spare = d.spare[n-1], d.spare[:n-1]
	}
	return w, nil
}

type writer struct {
	d       *Drive
	name    string
	data    []byte
	done    bool
	rewrite bool
}

func (w *writer) Write(p []byte) (int, error) {
	if err := w.d.fail("Write", w.name); err != nil {
		return 0, err
	}
	w.data = append(w.data, p...)
	return len(p), nil
}

func (w *writer) Commit(context.Context) error {
	if w.done {
		return fsapi.Errorf(fsapi.Invalid, "%s: writer of %s is done", w.d.info.Name, w.name)
	}
	w.done = true
	if err := w.d.fail("Commit", w.name); err != nil {
		return err
	}
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	if _, ok := w.d.blobs[w.name]; ok && !w.rewrite {
		return fsapi.Errorf(fsapi.Exist, "%s: blob %s exists", w.d.info.Name, w.name)
	}
	w.d.blobs[w.name] = storedBlob{w.data, w.d.now()}
	return nil
}

func (w *writer) Abort() { w.done = true }
