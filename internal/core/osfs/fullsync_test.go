package osfs

import (
	"errors"
	"syscall"
	"testing"
)

func TestSyncFully(t *testing.T) {
	plain := errors.New("the result of fsync")
	for _, c := range []struct{ full, want error }{
		{nil, nil}, {syscall.ENOTSUP, plain}, {syscall.ENOTTY, plain}, {syscall.EINVAL, plain},
		{syscall.EIO, syscall.EIO}, {syscall.ENOSPC, syscall.ENOSPC},
	} {
		if got := syncFully(func() error { return c.full }, func() error { return plain }); !errors.Is(got, c.want) {
			t.Errorf("after %v: %v, want %v", c.full, got, c.want)
		}
	}
}
