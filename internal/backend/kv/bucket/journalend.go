package bucket

import (
	"context"

	"github.com/strakefs/strake/internal/backend/object"
)

// JournalEnd returns the key of the last journal object, or after if there is none beyond that key. It needs no encryption key.
func JournalEnd(ctx context.Context, objects object.Store, after string) (string, error) {
	last := after
	err := objects.List(ctx, prefixJournal, after, func(o object.Object) error {
		last = max(last, o.Key)
		return nil
	})
	return last, err
}
