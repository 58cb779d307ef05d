package tokens

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/share"
)

// uploadUse counts the files and bytes that a link has received, plus those that running uploads have reserved.
// All uploads to a link share one, so that together they cannot exceed its limits.
type uploadUse struct {
	api.ShareUploads
	tickets int
}

// ticket implements share.Ticket. It is the reservation of one upload.
type ticket struct {
	s      *Shares
	id     string     // of the link
	use    *uploadUse // guarded by s.mu
	bytes  int64
	stored bool
}

// admit reserves one file of a link's limit, or returns fsapi.TooBig.
func (s *Shares) admit(id string) (share.Ticket, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	use := s.receiving[id]
	if use == nil {
		r := s.byID(id)
		if r == nil {
			return nil, errNoShare
		}
		use = &uploadUse{ShareUploads: *r.Uploads}
	}
	if use.Files >= use.MaxFiles {
		return nil, fsapi.Errorf(fsapi.TooBig, "This link accepts no more files: its limit is %d.", use.MaxFiles)
	}
	use.Files++
	use.tickets++
	s.receiving[id] = use
	return &ticket{s: s, id: id, use: use}, nil
}

// Take implements share.Ticket.
func (t *ticket) Take(bytes int64) error {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	if left := t.use.MaxBytes - t.use.Bytes; bytes > left {
		return fsapi.Errorf(fsapi.TooBig, "This file is too large: the link accepts %s more.", units.Size(left+t.bytes).Short())
	}
	t.use.Bytes += bytes
	t.bytes += bytes
	return nil
}

// Store implements share.Ticket. It counts the file durably before publish gives it its name, so that a crash
// cannot leave an uncounted file.
func (t *ticket) Store(ctx context.Context, publish func() error) error {
	if err := t.count(ctx, 1); err != nil {
		return err
	}
	if err := publish(); err != nil {
		return errors.Join(err, t.count(context.WithoutCancel(ctx), -1))
	}
	t.stored = true
	return nil
}

// count adds the upload to the link's stored totals if files is 1, and subtracts it if files is -1.
func (t *ticket) count(ctx context.Context, files int64) error {
	n, err := t.s.change(ctx, hasID(t.id), func(r *shareRecord) {
		u := *r.Uploads
		u.Files, u.Bytes = u.Files+files, u.Bytes+files*t.bytes
		r.Uploads = &u
	})
	if err == nil && n == 0 {
		return errNoShare
	}
	return err
}

// Close implements share.Ticket.
func (t *ticket) Close() {
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	if !t.stored {
		t.use.Files, t.use.Bytes = t.use.Files-1, t.use.Bytes-t.bytes
	}
	if t.use.tickets--; t.use.tickets == 0 {
		delete(t.s.receiving, t.id)
	}
}
