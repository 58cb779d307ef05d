//go:build linux

package fuse

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestOnlyKnownNamesAreInvalidated: a new file costs the other mounts one call, for its directory.
func TestOnlyKnownNamesAreInvalidated(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*history)
		want   []string
	}{
		"unknown":   {func(*history) {}, []string{"inode 2 0 0"}},
		"looked up": {func(h *history) { h.noteName(2, "n") }, []string{"entry 2 n", "inode 2 0 0"}},
		"listed":    {func(h *history) { h.noteListing(2) }, []string{"entry 2 n", "inode 2 0 0"}},
		"hard link": {func(h *history) { h.noteInode(7) }, []string{"inode 2 0 0", "inode 7 -1 0"}},
	} {
		l := &listener{}
		v := newInvalidator(l, "fuse")
		v.k = filteredKernel{l, v.history}
		v.history.noteInode(2)
		c.before(v.history)
		v.changed(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: 7, Dir: 2, Name: "n"})
		v.deliver()
		if got := l.take(); !slices.Equal(got, c.want) {
			t.Errorf("%s: the kernel was told %q, want %q", name, got, c.want)
		}
	}
}
