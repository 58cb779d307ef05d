package extract

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/readonly"
)

// batch collects the work between two syncs of the destination, so that chunks can be read in storage order and
// one sync covers many files. A file gets its final name only after that sync.
type batch struct {
	files  []*file          // entries that this batch completes; a directory follows its contents
	linked map[string]*file // staged files with several hard links, by id
	chunks []fsapi.Chunk    // chunks to read, without duplicates
	pieces map[fsapi.ChunkID][]piece
	items  int
	bytes  int64
}

// piece maps a range of a chunk to an offset in a file.
type piece struct {
	file               *file
	off, chunkOff, len int64
}

func (c *copier) full() bool { return c.batch.items >= maxBatchItems || c.batch.bytes >= c.batchBytes }

func (c *copier) enqueue(ctx context.Context, f *file) {
	b := &c.batch
	if f.staged && f.Nlink > 1 {
		if b.linked == nil {
			b.linked = map[string]*file{}
		}
		b.linked[f.id] = f
	}
	b.files = append(b.files, f)
	if b.items++; c.full() {
		c.flush(ctx)
	}
}

func (c *copier) addExtent(ctx context.Context, f *file, x *fsapi.Extent) {
	b, p := &c.batch, piece{file: f, off: x.Off, len: min(x.Len, f.Size-x.Off)}
	switch {
	case x.Kind == fsapi.ExtentUnwritten || p.len <= 0:
	case x.Kind == fsapi.ExtentInline:
		data := make([]byte, p.len)
		c.deliver(ctx, x.Chunk, p, data, c.content.blobs.ReadExtent(ctx, c.v.Volume, x, 0, data))
	default:
		if b.pieces == nil {
			b.pieces = map[fsapi.ChunkID][]piece{}
		}
		if b.pieces[x.Chunk] == nil {
			b.chunks = append(b.chunks, fsapi.Chunk{ID: x.Chunk, Len: x.ChunkLen, Loc: x.Loc})
		}
		p.chunkOff = int64(x.ChunkOff)
		b.pieces[x.Chunk] = append(b.pieces[x.Chunk], p)
		b.items, b.bytes = b.items+1, b.bytes+p.len
	}
}

// flush reads the chunks of the batch, and moves its files into place.
func (c *copier) flush(ctx context.Context) {
	b := c.batch
	c.batch, c.batchBytes = batch{}, min(2*c.batchBytes, maxBatchBytes)
	c.readChunks(ctx, &b)
	if ctx.Err() == nil {
		c.sync(b.files)
	}
	for _, f := range b.files {
		if ctx.Err() != nil { // reads were cut short
			return
		}
		c.finish(ctx, f)
	}
}

// readBytes is the plaintext that one reader holds at a time. It is the size of blob's largest request.
const readBytes = 8 << 20

// readChunks reads the batch's chunks in storage order, in parallel, and writes their pieces to the part files.
func (c *copier) readChunks(ctx context.Context, b *batch) {
	slices.SortFunc(b.chunks, func(x, y fsapi.Chunk) int {
		return cmp.Or(bytes.Compare(x.Loc.Segment[:], y.Loc.Segment[:]), cmp.Compare(x.Loc.Offset, y.Loc.Offset))
	})
	work := make(chan []fsapi.Chunk)
	var readers sync.WaitGroup
	for range readonly.ParallelReads {
		readers.Go(func() {
			for chunks := range work {
				err := c.content.readChunks(ctx, c.v.Volume, chunks, func(i int, data []byte, err error) error {
					for _, p := range b.pieces[chunks[i].ID] {
						c.deliver(ctx, chunks[i].ID, p, data, err)
					}
					return ctx.Err()
				})
				if err != nil {
					c.stop(err)
				}
			}
		})
	}
	for rest := b.chunks; len(rest) > 0; {
		n := 1
		for size := rest[0].Len; n < len(rest) && size+rest[n].Len <= readBytes; n++ {
			size += rest[n].Len
		}
		work <- rest[:n]
		rest = rest[n:]
	}
	close(work)
	readers.Wait()
}

// deliver writes a piece of a chunk, or records why it cannot be read. Safe for concurrent use.
func (c *copier) deliver(ctx context.Context, id fsapi.ChunkID, p piece, data []byte, readErr error) {
	f := p.file
	if readErr == nil && p.chunkOff+p.len > int64(len(data)) {
		readErr = fsapi.Errorf(fsapi.Corrupt, "the extent at offset %d reaches beyond its chunk", p.off)
	}
	var writeErr error
	if readErr == nil {
		writeErr = c.dest.stage.with(f.id+partSuffix, unix.O_WRONLY, func(part *os.File) error {
			_, err := part.WriteAt(data[p.chunkOff:][:p.len], p.off)
			return err
		})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if readErr != nil && f.readErr == nil {
		f.readErr = c.content.explain(ctx, c.v.Volume, id, readErr)
	}
	f.writeErr = cmp.Or(f.writeErr, writeErr)
	c.advance(f, p.len)
}

// maxSingleSyncs is the number of files from which one sync of the file system is cheaper than one of each.
const maxSingleSyncs = 32

// sync makes the content of staged files durable.
func (c *copier) sync(files []*file) {
	var synced bool
	var err error
	if len(files) > maxSingleSyncs {
		synced, err = syncFS(c.dest.stage.fd)
	}
	for _, f := range files {
		switch {
		case !f.staged || f.Type != fsapi.TypeRegular || c.abandoned(f):
		case synced:
			f.writeErr = err
		default:
			f.writeErr = c.dest.stage.with(f.id+partSuffix, unix.O_WRONLY, (*os.File).Sync)
		}
	}
}
