package drive

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// RecordChecker is a Drive that keeps its own records, such as its identity and owner, twice (D27).
type RecordChecker interface {
	// CheckRecords returns the damaged copies, including those that opening the drive has repaired and no call has returned yet.
	// With repair it rewrites them. It fails if the drive is unavailable or was taken over. A read-only drive reports nothing.
	CheckRecords(ctx context.Context, repair bool) ([]ditto.Finding, error)
}

// SmallBlobs returns the blobs that Replace writes as a ditto.Store. Reading one of less than guess bytes takes one call.
func SmallBlobs(ctx context.Context, d Drive, guess int) ditto.Store {
	return smallBlobs{ctx, d, guess}
}

type smallBlobs struct {
	ctx   context.Context
	d     Drive
	guess int
}

func (s smallBlobs) Read(name string) ([]byte, error) {
	for _, size := range []int{s.guess, MaxReplace + 1} {
		b := make([]byte, size)
		if n, err := s.d.ReadAt(s.ctx, name, 0, b); errors.Is(err, io.EOF) && fsapi.KindOf(err) == fsapi.Other { // not a broken connection
			return b[:n], nil
		} else if err != nil {
			return nil, err
		}
	}
	return nil, fsapi.Errorf(fsapi.Corrupt, "drive %s: %s has more than %d bytes", s.d.Info().Label(), name, MaxReplace)
}

func (s smallBlobs) Write(name string, data []byte) error { return s.d.Replace(s.ctx, name, data) }
func (s smallBlobs) Remove(name string) error             { return s.d.Delete(s.ctx, name) }
