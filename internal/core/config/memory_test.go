package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/memory"
)

func sized(t *testing.T, text string) *Config {
	t.Helper()
	c, err := Parse([]byte(text), env(nil))
	if err != nil {
		t.Fatal(err)
	}
	return &c
}

func TestSizesFollowTheLimit(t *testing.T) {
	usual := MemorySizes{128 << 20, 64 << 20, 50_000, 32 << 20, 64 << 20, 256 << 20, 0, 64 << 20, 64 << 20, 64 << 20}
	for _, text := range []string{"", "memory.limit = 0", "memory.limit = '768MiB'"} {
		if c := sized(t, text); c.MemorySizes() != usual || c.Buffer(64<<20, 1<<20) != 64<<20 {
			t.Errorf("%q: %+v", text, c.MemorySizes())
		}
	}
	var last MemorySizes
	for mib := int64(memory.Least >> 20); mib < 4096; mib += 16 {
		s := sized(t, fmt.Sprintf("memory.limit = '%dMiB'", mib)).MemorySizes()
		if s.Chunks+s.Metadata+s.Dirty+s.Prefetch > (mib-112)<<20 {
			t.Errorf("%d MiB do not hold %+v", mib, s)
		}
		if s.Chunks < last.Chunks || s.Dirty < last.Dirty || s.Segment < last.Segment || s.Dirty > usual.Dirty {
			t.Errorf("%d MiB: %+v after %+v", mib, s, last)
		}
		last = s
	}
	if last.Chunks < 4*usual.Chunks {
		t.Errorf("a high limit is not used: %+v", last)
	}
}

func TestGivenSizesWin(t *testing.T) {
	alone := sized(t, "memory.limit = '384MiB'").MemorySizes()
	// Also where the given size is the usual one.
	s := sized(t, "memory.limit = '384MiB'\ncache.chunks = '128MiB'\nsegment.size = '64MiB'\nread.ahead = 0").MemorySizes()
	if s.Chunks != 128<<20 || s.Segment != 64<<20 || s.Ahead != 0 || s.Dirty >= alone.Dirty {
		t.Errorf("%+v; with the limit alone %+v", s, alone)
	}
	if s := sized(t, "cache.chunks = '256MiB'").MemorySizes(); s.Dirty != 256<<20 || s.Metadata != 64<<20 {
		t.Errorf("what fits beside the usual sizes has changed them: %+v", s)
	}
	for text, want := range map[string]string{
		"memory.limit = '100MiB'":                         "want at least 144MiB",
		"memory.limit = '256MiB'\nwrite.dirty = '200MiB'": "need 328MiB",
	} {
		if _, err := Parse([]byte(text), env(nil)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestFitMachine(t *testing.T) {
	small := memory.Machine{Total: 8 << 30, Cgroup: 256 << 20}
	for text, want := range map[string]Size{"": 192 << 20, "memory.limit = '768MiB'": 768 << 20, "memory.limit = 0": 0, "cache.chunks = '256MiB'": 384 << 20} {
		c := sized(t, text)
		if c.FitMachine(small); c.Memory.Limit != want || c.Validate() != nil {
			t.Errorf("%q: %v, want %v; %v", text, c.Memory.Limit, want, c.Validate())
		}
	}
	c := sized(t, "")
	c.FitMachine(small)
	shown := Settings(*c)
	for _, want := range []Setting{{Key: "memory.limit", Value: "192MiB", Origin: FromCgroup}, {Key: "write.dirty", Value: "19MiB", Origin: FromLimit}} {
		if !slices.ContainsFunc(shown, func(s Setting) bool { s.Doc = ""; return s == want }) {
			t.Errorf("%+v is not shown", want)
		}
	}
}

// TestSharedSizesFitEachNode: a small node neither gets the size of a large one, nor has its own to pass on.
func TestSharedSizesFitEachNode(t *testing.T) {
	usual := Default()
	for text, want := range map[string]int{"": 256 << 20, "memory.limit = '192MiB'": 19 << 20} {
		own := sized(t, text)
		c, err := own.With(Shared{"nfs.memory": "256MiB"})
		if got := c.MemorySizes().NFS; err != nil || got != want || own.Text("nfs.memory") != usual.Text("nfs.memory") {
			t.Errorf("%q: %d bytes, want %d; its own is %s; %v", text, got, want, own.Text("nfs.memory"), err)
		}
	}
}
