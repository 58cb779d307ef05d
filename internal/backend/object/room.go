package object

import "context"

// ProbeRoom uploads and deletes an object of size bytes, or of 4 KiB if that is more, to see whether a full store has room again.
func ProbeRoom(ctx context.Context, s Store, size int64) error {
	const key = ProbePrefix + "room"
	if _, err := s.Put(ctx, key, zeros{}, max(size, 4<<10), Condition{}); err != nil {
		return err
	}
	return s.Delete(ctx, key)
}

type zeros struct{}

func (zeros) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}
