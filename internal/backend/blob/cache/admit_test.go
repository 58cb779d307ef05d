package cache

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/slab"
)

func TestOnlyRepeatedReadsFillTheCache(t *testing.T) {
	var pool slab.Pool
	c := New(128<<20, &pool)
	read := func(i int) (hit bool) {
		k := Key{Chunk: sha256.Sum256(fmt.Append(nil, i))}
		if hit = c.Has(k); !hit && c.Admits(k) {
			c.Put(k, pool.Get(4096)).Release()
		}
		return hit
	}
	for i := range 4000 {
		read(i)
	}
	if used, _ := c.Size(); used != admitAllBytes {
		t.Errorf("after a scan the cache has %d bytes", used)
	}
	if got := [...]bool{read(-1), read(-1), read(-1)}; got != [...]bool{false, false, true} {
		t.Errorf("hits of a hot chunk: %v", got)
	}
}
