package frame

import (
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

var (
	treeDir     = flag.String("tree", "", "the directory that TestSpaceOfBlocks compresses, instead of GOROOT")
	sampleEvery = flag.Int("every", 23, "TestSpaceOfBlocks takes one chunk in so many")
)

// sampleTree returns chunks of the usual size from real files.
func sampleTree(t *testing.T) (chunks [][]byte) {
	t.Helper()
	const size = 290 << 10
	dir, seen := *treeDir, 0
	if dir == "" { // a test that is built with -trimpath does not know its GOROOT
		out, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
		if dir = strings.TrimSpace(string(out)); err != nil || dir == "" {
			t.Fatalf("go env GOROOT: %q, %v", out, err)
		}
	}
	err := filepath.WalkDir(dir+"/", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		for chunk := range slices.Chunk(data, size) {
			if seen++; seen%*sampleEvery == 0 {
				chunks = append(chunks, slices.Clone(chunk))
			}
		}
		return err
	})
	if err != nil || len(chunks) == 0 {
		t.Fatalf("%d chunks in %s: %v", len(chunks), dir, err)
	}
	return chunks
}

// A real tree takes at most 3 % more space in blocks than in undivided frames.
func TestSpaceOfBlocks(t *testing.T) {
	chunks, scratch := sampleTree(t), make([]byte, 1<<20)
	for _, p := range []policy.Compression{"auto", "s2", "zstd-1", "zstd-3"} {
		comp, err := newCodecs(t).Compressor(p, false)
		if err != nil {
			t.Fatal(err)
		}
		measure := func(divide bool) (space, seconds float64) {
			start := time.Now()
			for _, chunk := range chunks {
				b := comp.Compress(scratch, chunk, divide)
				space += float64(b.FrameSize(fsapi.CipherAES256GCM))
			}
			return space, time.Since(start).Seconds()
		}
		space, seconds := measure(false)
		blockSpace, blockSeconds := measure(true)
		t.Logf("%s: %.3f times the space, %.2f times the time", p, blockSpace/space, blockSeconds/seconds)
		if blockSpace > 1.03*space {
			t.Errorf("%s: %.0f bytes in blocks, %.0f undivided", p, blockSpace, space)
		}
	}
}
