package chunker

import (
	"bytes"
	"errors"
	"flag"
	"hash/maphash"
	"io"
	"os"
	"strings"
	"testing"

	chunkers "github.com/PlakarKorp/go-cdc-chunkers"
	_ "github.com/PlakarKorp/go-cdc-chunkers/chunkers/jc"

	"github.com/strakefs/strake/internal/core/policy"
)

var filesFlag = flag.String("files", "", "files for BenchmarkDuplicates, with commas between")

// BenchmarkDuplicates reports how many duplicate bytes each candidate for a chunker finds in real files, apart from
// zeros. Each iteration uses another key. A candidate must come within 3 % of FastCDC.
func BenchmarkDuplicates(b *testing.B) {
	if *filesFlag == "" {
		b.Skip("give -files, such as two releases of a tar archive or two disk images")
	}
	for _, name := range []string{FastCDC.String(), "jc-v1.0.0", "jc-v1.1.0"} {
		b.Run(name, func(b *testing.B) {
			var found int
			for round := uint64(0); b.Loop(); round++ {
				seen, seed := map[uint64]bool{}, maphash.MakeSeed()
				for file := range strings.SplitSeq(*filesFlag, ",") {
					eachChunk(b, name, random(round, 32), file, func(chunk []byte) {
						id := maphash.Bytes(seed, chunk)
						if seen[id] && bytes.Count(chunk, []byte{0}) < len(chunk) {
							found += len(chunk)
						}
						seen[id] = true
					})
				}
			}
			b.ReportMetric(float64(found)/float64(b.N)/(1<<20), "duplicate-MiB")
		})
	}
}

func eachChunk(b *testing.B, algorithm string, key []byte, file string, fn func([]byte)) {
	f, err := os.Open(file)
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	c := policy.Default().Chunking
	r, err := chunkers.NewChunker(algorithm, f, &chunkers.ChunkerOpts{MinSize: c.Min, NormalSize: c.Avg, MaxSize: c.Max, Key: key})
	for err == nil {
		var chunk []byte
		chunk, err = r.Next()
		fn(chunk)
	}
	if !errors.Is(err, io.EOF) {
		b.Fatal(err)
	}
}
