package pebble

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A log is blocks of chunks (Pebble's package record). The header of a chunk is a CRC of all that
// follows its length (4 bytes), the length of the payload (2), a type (1), the log's number (4),
// and up to which offset the log had been synced when the chunk was written (8).
const (
	logBlock       = 32 << 10
	chunkHeader    = 19
	firstChunkType = 9 // of the four types with this header
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// parseChunk returns the size and sync offset of the chunk at the start of b. size is 0 unless it is a valid chunk of
// the given WAL.
func parseChunk(b []byte, log uint32) (size int, synced int64) {
	le := binary.LittleEndian
	if len(b) < chunkHeader || b[6] < firstChunkType || b[6] > firstChunkType+3 || le.Uint32(b[7:]) != log {
		return 0, 0
	}
	if size = chunkHeader + int(le.Uint16(b[4:])); size > len(b) {
		return 0, 0
	}
	if c := crc32.Checksum(b[6:size], castagnoli); (c>>15|c<<17)+0xa282ead8 != le.Uint32(b) {
		return 0, 0
	}
	return size, int64(le.Uint64(b[11:]))
}

// checkLogEnd distinguishes WAL corruption from a torn write. It finds the first invalid chunk, starting in the block
// that contains from, and returns fsapi.Corrupt if a later chunk of the same block shows that it had been synced.
// Pebble checks only later blocks, and would silently drop up to a block of synced batches.
func checkLogEnd(fs vfs.FS, name string, log uint32, from int64) error {
	f, err := fs.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, logBlock)
	for start := from - from%logBlock; ; start += logBlock {
		n, err := f.ReadAt(buf, start)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		block, bad := buf[:n], 0
		for size := 1; size > 0; bad += size {
			size, _ = parseChunk(block[bad:], log)
		}
		if logBlock-bad < chunkHeader { // the whole block is valid
			continue
		}
		for at := bad + 1; at < n; at++ {
			if _, synced := parseChunk(block[at:], log); synced > start+int64(bad) {
				return fsapi.Errorf(fsapi.Corrupt, "kv: %s is damaged at byte %d, which had been synced", name, start+int64(bad))
			}
		}
		return nil
	}
}

// checkGap returns fsapi.Corrupt if the tables end before the batch that precedes walStart. It writes nothing. Pebble takes a
// damaged record for the end of its manifest: it would delete the tables that follow, and replay the WAL over the gap (D27).
// Other damage is left to the real open, after which it may still be repaired without loss.
func (s *store) checkGap(walStart kv.Seq) error {
	if walStart <= 1 {
		return nil
	}
	d := &database{guard: newGuardFS(withoutWALs{s.baseFS}, s.o.Dir, s.o.Clock), dir: s.o.Dir, log: s.o.Log}
	po := d.options(s.o, s.cache)
	po.ReadOnly, po.EventListener = true, nil
	var err error
	if d.db, err = pebble.Open(s.o.Dir, po); err != nil {
		return nil
	}
	defer func() { _ = d.db.Close() }() // it was only read
	if end, err := d.position(); err == nil && end.Seq+1 < walStart {
		return fsapi.Errorf(fsapi.Corrupt, "kv: %s lacks batches %d to %d: its manifest or a log is damaged", s.o.Dir, end.Seq+1, walStart-1)
	}
	return nil
}

// withoutWALs shows a database as its tables alone have it.
type withoutWALs struct{ vfs.FS }

func (w withoutWALs) List(dir string) ([]string, error) {
	names, err := w.FS.List(dir)
	return slices.DeleteFunc(names, isWAL), err
}
