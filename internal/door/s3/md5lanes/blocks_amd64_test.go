//go:build !purego

package md5lanes

import "testing"

// The other tests run only the best code for this processor.
func TestAVX2Agrees(t *testing.T) {
	if !vectors() {
		t.Skip("no vector code for this processor")
	}
	var best, avx2 [4][width]uint32
	var lanes [width]*byte
	data := random(2048)
	for i := range lanes {
		lanes[i] = &data[i]
	}
	blocks(&best, &lanes, 1024)
	if blocksAVX2(&avx2, &lanes, 1024); avx2 != best {
		t.Errorf("got %x, want %x", avx2, best)
	}
}
