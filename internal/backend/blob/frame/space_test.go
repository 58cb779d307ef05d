package frame

import (
	"bytes"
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
	treeDir     = flag.String("tree", "", "the directory that the tests of space compress, instead of GOROOT")
	sampleEvery = flag.Int("every", 23, "the tests of space take one chunk in so many")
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

// A real tree takes at most 10 % more space in a hurry, and reads back.
func TestSpaceInAHurry(t *testing.T) {
	codecs, scratch := newCodecs(t), make([]byte, 1<<20)
	calm, err := codecs.Compressor("auto", false)
	if err != nil {
		t.Fatal(err)
	}
	hurried := *calm
	hurried.Hurry()
	var space [2]float64
	for _, chunk := range sampleTree(t) {
		var b Body
		for i, comp := range []*Compressor{calm, &hurried} {
			b = comp.Compress(scratch, chunk, true)
			space[i] += float64(b.FrameSize(fsapi.CipherNone))
		}
		k, f := newKey(t, fsapi.CipherNone, 1), make([]byte, b.FrameSize(fsapi.CipherNone))
		k.Seal(f, &Header{Volume: 3, Len: uint32(len(chunk)), Segment: fsapi.SegmentID{1}}, 64, &b)
		if got, err := readRange(codecs, k, f, 0, len(chunk)); err != nil || !bytes.Equal(got, chunk) {
			t.Fatalf("a chunk of %d bytes did not come back: %v", len(chunk), err)
		}
	}
	t.Logf("%.3f times the space", space[1]/space[0])
	if space[1] == space[0] || space[1] > 1.10*space[0] {
		t.Errorf("%.0f bytes in a hurry, %.0f otherwise", space[1], space[0])
	}
}
