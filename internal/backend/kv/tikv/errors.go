package tikv

import (
	"context"
	"errors"

	tikverr "github.com/tikv/client-go/v2/error"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func isNotFound(err error) bool { return tikverr.IsErrNotFound(err) }

func isConflict(err error) bool { return tikverr.IsErrWriteConflict(err) }

// wrapError maps an error of the TiKV client to an fsapi.Kind, and adds the store's URL and the operation.
// A nil error stays nil.
func (c *Client) wrapError(err error, op string) error {
	if err == nil {
		return nil
	}
	var gcErr *tikverr.ErrGCTooEarly
	kind := fsapi.KindOf(err)
	switch {
	case kind != fsapi.Other:
	case errors.Is(err, tikverr.ErrTiKVDiskFull):
		kind = fsapi.NoSpace
	case errors.As(err, &gcErr):
		kind = fsapi.Stale
	case errors.Is(err, context.DeadlineExceeded):
		kind = fsapi.TimedOut
	case errors.Is(err, context.Canceled):
		kind = fsapi.Interrupted
	default:
		kind = fsapi.IO
	}
	return fsapi.Errorf(kind, "kv: %s: %s: %w", c.url, op, err)
}

func (s *store) wrapError(err error, op string) error { return s.opts.Client.wrapError(err, op) }
