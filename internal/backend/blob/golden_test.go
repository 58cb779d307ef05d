package blob_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Volumes deduplicate against the chunks of earlier releases only while the same bytes get the
// same cuts and ids. The sums are of those releases: never update them.
func TestCutsAndIDsNeverChange(t *testing.T) {
	data := slices.Concat(bytesOf(1, 6<<20, "random"), bytesOf(2, 1<<20, "text"), make([]byte, 3<<19), bytesOf(3, 2<<20+77, "random"))
	for _, c := range []struct {
		cipher   fsapi.Cipher
		chunking policy.Chunking
		want     string
	}{
		{fsapi.CipherAES256GCM, policy.Chunking{Min: 64 << 10, Avg: 256 << 10, Max: 1 << 20}, "7fda49911a760427cd06716f16736fa8"},
		{fsapi.CipherNone, policy.Chunking{Min: 64 << 10, Avg: 256 << 10, Max: 1 << 20}, "4f8d07ea57914b0f85794dec2223156a"},
		{fsapi.CipherAES256GCM, policy.Chunking{Min: 2 << 10, Avg: 8 << 10, Max: 64 << 10}, "e042c89cad65fd681a11fdd356614b5b"},
		{fsapi.CipherAES256GCM, policy.Chunking{Fixed: 100_000}, "29ae4eaec56c3cf46ab960c88a784555"},
	} {
		sum := sha256.New()
		for _, e := range newRig(t, c.cipher, 1, nil).store(t, class(1, "none", c.chunking), blob.Segment, data).Extents {
			fmt.Fprintf(sum, "%d %d %x\n", e.Off, e.Len, e.Chunk[:])
		}
		if got := fmt.Sprintf("%x", sum.Sum(nil)[:16]); got != c.want {
			t.Errorf("%v, %+v: cuts and ids sum to %s, want %s", c.cipher, c.chunking, got, c.want)
		}
	}
}
