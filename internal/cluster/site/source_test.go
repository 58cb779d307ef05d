package site

import (
	"bufio"
	"bytes"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// binary.ReadUvarint returns the bits read so far along with its error. They must not become the size of a buffer.
func TestReadPartRefusesABrokenLength(t *testing.T) {
	for _, size := range []int{8, 11} { // cut short, and overflowing
		_, err := readPart(bufio.NewReader(bytes.NewReader(bytes.Repeat([]byte{0xff}, size))))
		if !errors.Is(err, fsapi.IO) {
			t.Errorf("%d bytes: got %v, want an I/O error", size, err)
		}
	}
}
