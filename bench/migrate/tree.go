package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// tree is a source of files with random sizes and content. Sizes are bytes.
type tree struct {
	files, perDirectory int
	minSize, maxSize    int64
}

// totals of the regular files in a tree.
type totals struct{ files, bytes int64 }

// write makes the same files each time. Their directories stand in groups of 100.
func (t tree) write(ctx context.Context, root string) (sum totals, err error) {
	stream := rand.NewChaCha8([32]byte{})
	sizes, buf := rand.New(stream), make([]byte, 1<<20)
	var dir string
	for i := range t.files {
		if n := i / t.perDirectory; i%t.perDirectory == 0 {
			dir = fmt.Sprintf("%s/group-%d/directory-%d", root, n/100, n)
			if err := errors.Join(ctx.Err(), os.MkdirAll(dir, 0o755)); err != nil {
				return sum, err
			}
		}
		f, err := os.Create(fmt.Sprintf("%s/file-%d", dir, i))
		if err != nil {
			return sum, err
		}
		// Without its ReadFrom, a file takes the one buffer.
		n, err := io.CopyBuffer(struct{ io.Writer }{f}, io.LimitReader(stream, t.minSize+sizes.Int64N(t.maxSize-t.minSize+1)), buf)
		if err := errors.Join(err, f.Close()); err != nil {
			return sum, err
		}
		sum = totals{sum.files + 1, sum.bytes + n}
	}
	return sum, nil
}

func count(root string) (sum totals, err error) {
	err = filepath.WalkDir(root, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			sum = totals{sum.files + 1, sum.bytes + info.Size()}
		}
		return err
	})
	return sum, err
}
