package dir

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// room is what a writer may still write that did not say how much it would be. Without
// it a few big blobs would fill the reserve, which is what a full drive is made emptier
// with.
type room struct {
	bounds bounds
	left   int64 // bytes, before the drive is measured again; guarded by Drive.mu
	flying int64 // bytes that may be on their way to the disk; guarded by Drive.mu
}

// measureEvery is after how many buffers a writer measures the drive again, at most.
const measureEvery = 8

// grant gives a writer some of the bytes that are left, of which it takes n at once. It
// reports false where they are not there: other writers have a claim to some. REQUIRES mu.
func (d *Drive) grant(r *room, avail, n int64) bool {
	r.left, r.flying = 0, 0
	for w := range d.writers {
		if w.room != nil {
			avail -= w.room.left + w.room.flying
		}
	}
	for w := range d.writers { // an unused grant refuses nobody: a writer that may use the reserve has a large one
		if w.room != nil && avail < n {
			avail, w.room.left = avail+w.room.left, 0
		}
	}
	if avail < n {
		return false
	}
	r.left, r.flying = min((avail-n)/int64(2*max(len(d.writers), 1)), measureEvery*int64(d.opts.Buffer)), n
	return true
}

// fits takes n more bytes that are about to be written: fsapi.NoSpace where they would
// go beyond what is to be kept.
func (w *writer) fits(n int) error {
	r, d := w.room, w.d
	if r == nil {
		return nil
	}
	d.mu.Lock()
	enough := r.left >= int64(n)
	if enough {
		r.left, r.flying = r.left-int64(n), int64(n)
	}
	d.mu.Unlock()
	if !enough {
		d.measuring.Lock()
		defer d.measuring.Unlock()
		c, err := d.capacity(r.bounds)
		if err != nil {
			return err
		}
		d.mu.Lock()
		ok := d.grant(r, c.Avail, int64(n))
		d.mu.Unlock()
		if !ok {
			return fsapi.Errorf(fsapi.NoSpace, "no room: %d bytes are left above the reserve of %d", c.Avail, d.opts.Reserve)
		}
	}
	w.count(w.off + int64(n))
	return nil
}

// countUsed begins to count the bytes of all blobs, where there is a quota to compare them with.
func (d *Drive) countUsed() error {
	if d.opts.Quota <= 0 {
		return nil
	}
	_, err := d.used.Measure(context.Background())
	if err == nil && !d.opts.ReadOnly {
		shareQuota(d)
	}
	return err
}

// listCounted lists the blobs that count towards the quota.
func (d *Drive) listCounted(ctx context.Context, after string, fn func(drive.Blob) error) error {
	return d.List(ctx, "", after, func(b drive.Blob) error {
		if strings.HasPrefix(b.Name, drive.ClaimPrefix) {
			return nil
		}
		return fn(b)
	})
}

// count adds to the bytes that are used. The few of a claim take nothing of the quota: other
// processes write them, too.
func (d *Drive) count(name string, bytes int64) {
	if !strings.HasPrefix(name, drive.ClaimPrefix) {
		d.used.Add(name, bytes)
	}
}

// withinQuota is the capacity of a drive with a quota. Those who use the rest of the
// file system do not count as use, but what they leave may be less than the quota.
func (d *Drive) withinQuota(total, free, quota, used int64) drive.Capacity {
	return drive.Capacity{
		Total: min(total, max(d.opts.Quota, used)), Used: used,
		Avail: min(free, max(quota-used, 0)), Free: free,
	}
}
