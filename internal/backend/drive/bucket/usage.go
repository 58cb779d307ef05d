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

// usage counts bytes of blobs. The count lies in the store while the drive is
// closed; it is taken away before the first change, so that after a crash there
// is none and the blobs are counted by listing them, once, when it is asked for.
// Its text is one line, crc32c over what is before it:
//
//	strake usage 1 bytes 123456 crc32c 89abcdef
type usage struct {
	*drive.Usage
	store object.Store

	mu    sync.Mutex
	saved bool      // the store holds the count; guarded by mu
	at    time.Time // of the count, where recount asks; guarded by mu
}

// recountAfter is how old a count may be where another machine writes.
const recountAfter = time.Hour

// recount makes the next question be answered by counting anew, where the count is
// too old.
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

// parseUsage reads the line; ok is false for anything else, which is as good as
// none.
func parseUsage(b []byte) (n int64, ok bool) {
	if _, err := fmt.Sscanf(string(b), "strake usage 1 bytes %d", &n); err != nil || n < 0 {
		return 0, false
	}
	return n, string(formatUsage(n)) == string(b)
}

// load reads the count. A damaged one is as good as none.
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

// touch is called before each change.
func (u *usage) touch(ctx context.Context) error {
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

// save writes the count, if there is one and it is not there yet.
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
