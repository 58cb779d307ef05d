package drives

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
)

// A drive that is full or takes no metadata refuses its pin, but a recovery needs its segments all the same. The pin then
// waits in the metadata, as an empty setting: its name follows the prefix.
const unwrittenPinPrefix = "drive.pin."

func recordUnwrittenPins(ctx context.Context, m *meta.Store, names []string) error {
	for _, name := range names {
		if err := m.PutSetting(ctx, unwrittenPinPrefix+name, nil); err != nil {
			return err
		}
	}
	return nil
}

// UnwrittenPins implements checkpoint.Options.UnwrittenPins.
func UnwrittenPins(ctx context.Context, m *meta.Store) (names []string, err error) {
	err = m.EachSetting(ctx, unwrittenPinPrefix, func(setting string, _ []byte) error {
		names = append(names, setting[len(unwrittenPinPrefix):])
		return nil
	})
	return names, err
}

// ReleaseUnwrittenPins forgets all that UnwrittenPins returns.
func ReleaseUnwrittenPins(ctx context.Context, m *meta.Store) error {
	names, err := UnwrittenPins(ctx, m)
	for i := 0; i < len(names) && err == nil; i++ {
		err = m.DeleteSetting(ctx, unwrittenPinPrefix+names[i])
	}
	return err
}
