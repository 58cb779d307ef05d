package local

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleSlabsAreReusedAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s idleSlabs
		mem := s.get()
		s.put(mem)
		if &s.get()[0] != &mem[0] || &s.get()[0] == &mem[0] {
			t.Error("the slab was not reused exactly once")
		}
		s.put(mem)
		time.Sleep(3 * slabIdleTime)
		if &s.get()[0] == &mem[0] {
			t.Error("an idle slab was kept")
		}
	})
}
