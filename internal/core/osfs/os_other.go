//go:build !linux && !darwin

package osfs

import "errors"

// DirectIO is the flag of OpenFile that bypasses the page cache. It is not available on this system.
const DirectIO = 0

// SyncData falls back to the stronger Sync.
func (f *osFile) SyncData() error { return f.Sync() }

func unionBranches(string) []string { return nil }

func willNeed(int, int64, int64) error { return nil }

func syncRange(int, int64, int64) error { return nil }

func preallocate(int, int64, int64) error { return nil }

func statFS(string) (Capacity, error) { return Capacity{}, errors.ErrUnsupported }

func pread(int, []byte, int64) (int, error) { return 0, errors.ErrUnsupported }

func setDirect(int, bool) error { return errors.ErrUnsupported }

func evict(int) error { return nil }

// OpenFileLimit returns the usual limit of descriptors: this system is not asked for its own.
func OpenFileLimit() int { return 1024 }
