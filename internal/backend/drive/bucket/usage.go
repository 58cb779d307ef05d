package bucket

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const usageKey = ".strake/usage"

// usage counts the bytes in blobs. Close saves the count in the bucket, and the first change after Open deletes
// it, so a crash never leaves a stale count. Without a saved count, the bucket is listed once, on demand. The
// object is one line, whose checksum covers the text before it:
//
//	strake usage 1 bytes 123456 crc32c 89abcdef
type usage struct {
	*drive.Usage
	store object.Store

	mu    sync.Mutex
	saved bool      // the store holds the count; guarded by mu
	at    time.Time // of Open or the last recount; guarded by mu
}

// recountAfter is the maximum age of the count for a bucket that another machine writes to.
const recountAfter = time.Hour

// recount discards a count that is older than recountAfter, so that the next Measure lists the bucket.
func (u *usage) recount(now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, known := u.Bytes()
	if age := now.Sub(u.at); known && age >= 0 && age < recountAfter {
		return
	}
	u.Forget()
	u.at = now
}

func formatUsage(n int64) []byte {
	text := fmt.Appendf(nil, "strake usage 1 bytes %d ", n)
	return fmt.Appendf(text, "crc32c %08x\n", crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli)))
}

// parseUsage decodes the result of formatUsage. ok is false for any other input.
func parseUsage(b []byte) (n int64, ok bool) {
	if _, err := fmt.Sscanf(string(b), "strake usage 1 bytes %d", &n); err != nil || n < 0 {
		return 0, false
	}
	return n, string(formatUsage(n)) == string(b)
}

// load reads the saved count. It ignores a damaged one.
func (u *usage) load(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	text, _, err := object.ReadAll(ctx, u.store, usageKey, 128, 4096)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return nil
	case err != nil && !fsapi.IsDamage(err):
		return err
	}
	u.saved = true
	if n, ok := parseUsage(text); ok {
		u.Set(n)
	}
	return nil
}

// invalidateSaved deletes the saved count. It must succeed before any blob is changed.
func (u *usage) invalidateSaved(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.saved {
		return nil
	}
	if err := u.store.Delete(ctx, usageKey); err != nil {
		return err
	}
	u.saved = false
	return nil
}

// save stores the count, if it is known and not already saved.
func (u *usage) save(ctx context.Context) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	n, known := u.Bytes()
	if u.saved || !known {
		return nil
	}
	_, err := object.PutBytes(ctx, u.store, usageKey, formatUsage(n), object.Condition{})
	u.saved = err == nil
	return err
}
