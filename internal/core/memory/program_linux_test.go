package memory

import (
	"slices"
	"testing"
)

func TestOnlyUnmodifiedPagesAreReleased(t *testing.T) {
	got := cleanMappings([]byte(`1000-2000 r-xp 00000000 fe:00 7 /bin/strake
Anonymous: 0 kB
Swap: 0 kB
VmFlags: rd ex mr mw me
2000-3000 r--p 00001000 fe:00 7 /bin/strake
Anonymous: 4 kB
Swap: 0 kB
3000-4000 r--p 00002000 fe:00 7 /bin/strake
Anonymous: 0 kB
Swap: 4 kB
4000-5000 rw-p 00003000 fe:00 7 /bin/strake
Anonymous: 0 kB
Swap: 0 kB
`))
	if want := []mapping{{0x1000, 0x2000}}; !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
	ReleaseProgram() // and this program goes on
}
