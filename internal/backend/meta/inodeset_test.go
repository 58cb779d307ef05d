package meta

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestInodeSet(t *testing.T) {
	var s inodeSet
	want := map[fsapi.Ino]*Inode{}
	check := func() {
		t.Helper()
		for ino := range fsapi.Ino(4 * fewInodes) {
			if s.find(ino) != want[ino] {
				t.Fatalf("inode %d is %v, want %v", ino, s.find(ino), want[ino])
			}
		}
	}
	for ino := range fsapi.Ino(4 * fewInodes) {
		want[ino] = &Inode{Attr: fsapi.Attr{Ino: ino}}
		s.add(want[ino])
		if ino%3 == 0 {
			s.remove(ino / 2)
			delete(want, ino/2)
		}
		check()
	}
	s.reset()
	clear(want)
	check()
}
