package osfs

import (
	"errors"
	"math"
	"syscall"
	"testing"
)

// A lock that another machine has is one, as which SMB does not tell it.
func TestTaken(t *testing.T) {
	for err, want := range map[error]error{syscall.EACCES: syscall.EWOULDBLOCK, syscall.EWOULDBLOCK: syscall.EWOULDBLOCK, syscall.ENOLCK: syscall.ENOLCK} {
		if got := lockError(err); !errors.Is(got, want) {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
}

// A file system without a bound has room, whatever number it says.
func TestBytesOfBlocks(t *testing.T) {
	for _, c := range []struct {
		blocks uint64
		unit   int64
		want   int64
	}{{1000, 4096, 4096000}, {math.MaxUint64, 4096, math.MaxInt64 &^ 4095}, {1 << 40, 1 << 24, math.MaxInt64 &^ (1<<24 - 1)}, {0, 4096, 0}, {5, 0, 0}} {
		if got := bytesOf(c.blocks, c.unit); got != c.want {
			t.Errorf("%d blocks of %d: %d bytes, want %d", c.blocks, c.unit, got, c.want)
		}
	}
}
