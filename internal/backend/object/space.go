package object

import "context"

// ProbeFreeSpace tests whether a full store has free space again, by uploading and deleting an object of size
// bytes, but at least 4 KiB.
func ProbeFreeSpace(ctx context.Context, s Store, size int64) error {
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
