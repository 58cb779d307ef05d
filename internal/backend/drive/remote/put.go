package remote

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxPutBytes is the largest blob that is sent in one call. Each further call would queue behind other uploads.
const maxPutBytes = 2 << 20

// putWriter sends a blob of up to maxPutBytes in one call, and becomes an ordinary writer for a larger one.
type putWriter struct {
	open func() (drive.Writer, error) // creates the ordinary writer
	// put makes the one call. With retry, the ordinary writer may still succeed.
	put func(ctx context.Context, data []byte) (retry bool, err error)

	buffered []byte
	created  drive.Writer // nil until the blob has outgrown the buffer
	done     bool
}

// Write implements io.Writer.
func (w *putWriter) Write(p []byte) (int, error) {
	if w.created == nil && !w.done && len(w.buffered)+len(p) <= maxPutBytes {
		w.buffered = append(w.buffered, p...)
		return len(p), nil
	}
	if err := w.create(); err != nil {
		return 0, err
	}
	return w.created.Write(p)
}

// create creates the ordinary writer, once, and gives it the buffered bytes.
func (w *putWriter) create() (err error) {
	if w.done {
		return fsapi.Errorf(fsapi.Closed, "the writer has ended")
	}
	if w.created != nil {
		return nil
	}
	if w.created, err = w.open(); err == nil {
		_, err = w.created.Write(w.buffered)
	}
	if w.buffered = nil; err != nil {
		w.Abort()
	}
	return err
}

// Commit implements drive.Writer.
func (w *putWriter) Commit(ctx context.Context) error {
	if w.created == nil && !w.done {
		if retry, err := w.put(ctx, w.buffered); !retry {
			w.Abort()
			return err
		}
	}
	if err := w.create(); err != nil {
		return err
	}
	return w.created.Commit(ctx)
}

// Abort implements drive.Writer.
func (w *putWriter) Abort() {
	if w.done, w.buffered = true, nil; w.created != nil {
		w.created.Abort()
	}
}
