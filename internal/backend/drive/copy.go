package drive

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file copies blobs whose content the caller cannot verify, such as those of another store.

// copyBytes is the size of each read.
const copyBytes = 4 << 20

// Digest is the SHA-256 of a blob.
type Digest [sha256.Size]byte

// DigestOf reads a whole blob, past caches. It returns fsapi.NotExist if there is none, and fsapi.Corrupt for a bad sector.
func DigestOf(ctx context.Context, d Drive, name string) (Digest, error) {
	b, err := d.Stat(ctx, name)
	if err != nil {
		return Digest{}, badSectorAsCorrupt(err)
	}
	h := sha256.New()
	err = readInto(Uncached(ctx), h, d, b)
	return Digest(h.Sum(nil)), err
}

// ErrCopyDiffers says that a drive has returned other bytes than it has just stored. Its kind is fsapi.IO.
var ErrCopyDiffers = fsapi.Errorf(fsapi.IO, "differs from what was just written: check the disk")

// CopyVerified copies the blob b, whose digest is want, and reads the copy back. It overwrites nothing: it returns nil if the
// name has that content already, and fsapi.Exist if it has other content. After ErrCopyDiffers, the bad copy is still there.
func CopyVerified(ctx context.Context, from Drive, b Blob, want Digest, to Drive, name string) error {
	have, err := DigestOf(ctx, to, name)
	if err == nil && have != want {
		return fsapi.Errorf(fsapi.Exist, "drive %s: %s has other content", to.Info().Name, name)
	}
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	w, err := to.Create(ctx, name, b.Size)
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := readInto(ctx, w, from, b); err != nil {
		return err
	}
	if err := w.Commit(ctx); err != nil {
		return err
	}
	if have, err = DigestOf(ctx, to, name); err != nil || have == want {
		return err
	}
	return fsapi.Errorf(fsapi.IO, "drive %s: %s %w", to.Info().Name, name, ErrCopyDiffers)
}

func readInto(ctx context.Context, w io.Writer, d Drive, b Blob) error {
	buf := make([]byte, min(b.Size, copyBytes))
	for off := int64(0); off < b.Size; off += copyBytes {
		p := buf[:min(b.Size-off, copyBytes)]
		if n, err := d.ReadAt(ctx, b.Name, off, p); n < len(p) {
			return badSectorAsCorrupt(err)
		}
		if _, err := w.Write(p); err != nil {
			return err
		}
	}
	return nil
}

func badSectorAsCorrupt(err error) error {
	if fsapi.IsMediaError(err) {
		return fsapi.Errorf(fsapi.Corrupt, "%w", err)
	}
	return err
}
