package ninep

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Limits on fids. They are high because Linux keeps a fid for each cached dentry, and clunks them only under
// memory pressure.
const (
	maxFids      = 1 << 20 // per connection
	maxTotalFids = 3 << 20 // across all connections
	maxOpen      = 1 << 16 // per connection: open fids plus KiB of buffered extended attributes
)

// fid is a client's handle for an inode. The fid table holds one reference and each request that uses the fid
// holds another, so a Tclunk never closes a file under a running request.
type fid struct {
	at   *attachment
	refs atomic.Int32

	mu   sync.Mutex
	ino  fsapi.Ino  // guarded by mu
	open *openState // nil until the fid is opened; guarded by mu
}

// state returns the fid's inode and its open state, which may be nil.
func (f *fid) state() (fsapi.Ino, *openState) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ino, f.open
}

// setOpen makes the fid an open handle for ino. If it is already open, setOpen closes o and fails.
func (f *fid) setOpen(ino fsapi.Ino, o *openState) error {
	f.mu.Lock()
	if f.open == nil {
		f.ino, f.open = ino, o
		f.mu.Unlock()
		return nil
	}
	f.mu.Unlock()
	return errors.Join(errAlreadyOpen, o.close())
}

var errAlreadyOpen = fsapi.Errorf(fsapi.Invalid, "the fid is open already")

// fidTable maps a connection's fid numbers to fids. It is safe for concurrent use.
type fidTable struct {
	total *atomic.Int64 // number of fids across all connections
	open  atomic.Int64  // total weight of the open fids; see maxOpen

	mu sync.Mutex
	m  map[uint32]*fid // guarded by mu
}

func (fs *fidTable) init(all *atomic.Int64) { fs.total, fs.m = all, map[uint32]*fid{} }

// get returns a new reference to fid n. The caller must call put.
func (fs *fidTable) get(n uint32) (*fid, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.m[n]
	if f == nil {
		return nil, fsapi.Errorf(fsapi.BadHandle, "there is no fid %d", n)
	}
	f.refs.Add(1)
	return f, nil
}

// put drops a reference. Dropping the last one closes the fid, and returns the error of that.
func (fs *fidTable) put(f *fid) error {
	if f.refs.Add(-1) > 0 {
		return nil
	}
	fs.total.Add(-1)
	if _, o := f.state(); o != nil {
		return o.close()
	}
	return nil
}

// add registers f as fid n, replacing old. If old is nil, n must be unused.
func (fs *fidTable) add(n uint32, f, old *fid) error {
	f.refs.Store(1)
	fs.mu.Lock()
	was := fs.m[n]
	var err error
	switch {
	case was != old:
		err = fsapi.Errorf(fsapi.Invalid, "the fid %d is in use", n)
	case old == nil && (len(fs.m) >= maxFids || fs.total.Load() >= maxTotalFids):
		err = errTooManyFids
	default:
		fs.m[n] = f
		fs.total.Add(1)
	}
	fs.mu.Unlock()
	if err == nil && old != nil {
		_ = fs.put(old)
	}
	return err
}

// clunk frees the number n and drops the table's reference.
func (fs *fidTable) clunk(n uint32) error {
	fs.mu.Lock()
	f := fs.m[n]
	delete(fs.m, n)
	fs.mu.Unlock()
	if f == nil {
		return fsapi.Errorf(fsapi.BadHandle, "there is no fid %d", n)
	}
	return fs.put(f)
}

// clear clunks all fids. No request may be in flight.
func (fs *fidTable) clear() {
	fs.mu.Lock()
	m := fs.m
	fs.m = map[uint32]*fid{}
	fs.mu.Unlock()
	for _, f := range m {
		_ = fs.put(f) // the session is over, so the error cannot be reported
	}
}
