package s3

import (
	"crypto/md5"
	"encoding/hex"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/checksum"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// An object of as many parts as there may be has a record, whatever its checksums and sizes.
func TestManyParts(t *testing.T) {
	for _, c := range []struct {
		name  string
		sum   checksum.Algorithm
		size  func(i int) int64
		known int // parts that the record tells apart
	}{
		{"plain", "", func(int) int64 { return minPartBytes }, objectmeta.MaxParts},
		{"with checksums", checksum.SHA256, func(int) int64 { return minPartBytes }, objectmeta.MaxParts},
		{"of any sizes", checksum.CRC32, func(i int) int64 { return minPartBytes + int64(i) }, 1},
	} {
		u, parts, total := &upload{Algorithm: c.sum}, []keyspace.Part{}, int64(0)
		for i := range objectmeta.MaxParts {
			sum := md5.Sum([]byte{byte(i)})
			p := keyspace.Part{Number: i + 1, Attr: fsapi.Attr{Size: c.size(i)}, Record: objectmeta.Record{ETag: hex.EncodeToString(sum[:])}}
			if c.sum != "" {
				p.Record.Sum = &objectmeta.Checksum{Algorithm: c.sum, Value: checksum.Text(c.sum.New().Sum(nil))}
			}
			parts, total = append(parts, p), total+p.Attr.Size
		}
		rec := record{}
		must(t, combineRecords(&rec, u, parts))
		text, err := rec.JSON()
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		back := objectmeta.Parse(append([]byte("1 "), text...))
		got, size := back.ExpandParts(), int64(0)
		for _, p := range got {
			size += p.Size
		}
		if len(got) != c.known || size != total || back.ETag != rec.ETag {
			t.Errorf("%s: the record has %d parts of %d bytes, want %d of %d", c.name, len(got), size, c.known, total)
		}
	}
}
