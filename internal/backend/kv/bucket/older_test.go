package bucket

import (
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// TestOlderReleases: a release that does not know that epochs leave out numbers would go on at the number after the one at which it took
// over, where an object of the writer before may be. It refuses the head, and changes nothing.
func TestOlderReleases(t *testing.T) {
	b := mem.New(mem.Options{})
	e, err := Open(t.Context(), small(opened(t, b), osfstest.NewMem(osfstest.MemOptions{})))
	must(t, err)
	must(t, e.Close())
	raw, _, err := object.ReadAll(t.Context(), opened(t, b), keyHead, 0, maxPlaintextBytes)
	must(t, err)
	if v := binary.LittleEndian.Uint16(raw[len(magic):]); v != 2 {
		t.Errorf("the head has version %d, which older releases read", v)
	}
	for v, want := range map[uint16]fsapi.Kind{0: fsapi.NotSupported, 1: fsapi.Other, 2: fsapi.Other, 3: fsapi.NotSupported} {
		binary.LittleEndian.PutUint16(raw[len(magic):], v)
		binary.LittleEndian.PutUint32(raw[offCRC:], crc32.Checksum(raw[:offCRC], castagnoli()))
		if _, err := decodeHeader(raw); err == nil != (want == fsapi.Other) || err != nil && fsapi.KindOf(err) != want {
			t.Errorf("a head of version %d: %v", v, err)
		}
	}
}
