package dir

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// spaceBudget is the free space granted to a writer whose blob has an unknown size, and so is not preallocated.
// It keeps concurrent writers out of the reserve, which is needed to reclaim space on a full drive, without a
// statfs for every write.
type spaceBudget struct {
	limits   spaceLimits
	left     int64 // bytes that may be written before the next measurement; guarded by Drive.mu
	inFlight int64 // bytes of the last write, which statfs may not show yet; guarded by Drive.mu
}

// maxGrantBuffers limits a grant, in units of Options.Buffer.
const maxGrantBuffers = 8

// grant refills r from avail free bytes: n for an immediate write, and a share of the rest for later ones. It
// returns false if n bytes are not free after the in-flight writes of other writers. REQUIRES d.mu.
func (d *Drive) grant(r *spaceBudget, avail, n int64) bool {
	r.left, r.inFlight = 0, 0
	for w := range d.writers {
		if w.budget != nil {
			avail -= w.budget.left + w.budget.inFlight
		}
	}
	// Revoke unused grants before failing. A writer that may use the reserve can hold a large one.
	for w := range d.writers {
		if w.budget != nil && avail < n {
			avail += w.budget.left
			w.budget.left = 0
		}
	}
	if avail < n {
		return false
	}
	share := (avail - n) / int64(2*max(len(d.writers), 1))
	r.left = min(share, maxGrantBuffers*int64(d.opts.Buffer))
	r.inFlight = n
	return true
}

// charge takes n bytes from the writer's budget, and measures the drive again if that is exhausted. It returns
// fsapi.NoSpace if the write would exceed the quota or enter the reserve. Preallocated blobs are not charged.
func (w *writer) charge(n int) error {
	r, d := w.budget, w.d
	if r == nil {
		return nil
	}
	d.mu.Lock()
	enough := r.left >= int64(n)
	if enough {
		r.left -= int64(n)
		r.inFlight = int64(n)
	}
	d.mu.Unlock()
	if !enough {
		d.measureMu.Lock()
		defer d.measureMu.Unlock()
		c, err := d.capacity(r.limits)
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
	w.setUsage(w.off + int64(n))
	return nil
}

// countUsed starts measuring the total size of blobs, if the drive has a quota.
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

// addUsage adjusts the quota usage. Claims are exempt: they are tiny, and other processes write them too.
func (d *Drive) addUsage(name string, bytes int64) {
	if !strings.HasPrefix(name, drive.ClaimPrefix) {
		d.used.Add(name, bytes)
	}
}

// withinQuota returns the capacity of a drive with a quota. Other files on the file system do not count as
// used, but can reduce the available space below the rest of the quota.
func (d *Drive) withinQuota(total, free, quota, used int64) drive.Capacity {
	return drive.Capacity{
		Total: min(total, max(d.opts.Quota, used)), Used: used,
		Avail: min(free, max(quota-used, 0)), Free: free,
	}
}
