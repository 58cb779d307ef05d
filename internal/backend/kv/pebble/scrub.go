package pebble

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

var _ kv.Scrubber = (*store)(nil)

// reportDamage records and logs the first damaged file. Pebble calls it, so it must not wait for Pebble.
func (s *store) reportDamage(err error) {
	if !s.damage.CompareAndSwap(nil, &err) {
		return
	}
	s.o.Log.Error("metadata store: corrupt file", "dir", s.o.Dir, "err", err.Error())
	if s.onDamage != nil {
		s.onDamage(err)
	}
}

// Scrub implements kv.Scrubber. It reads the files from the device (D35): an iterator would hit the caches, and skip
// blocks that only a compaction reads.
func (s *store) Scrub(ctx context.Context) error {
	known := s.damage.Load()
	if err := s.verifyFile(path.Join(s.o.Dir, "MANIFEST"), (*database).verifyManifest); err != nil {
		return err
	}
	var tables []string
	if err := s.withDatabase(func(d *database) (err error) { tables, err = d.liveTablePaths(); return err }); err != nil {
		return err
	}
	for _, name := range tables {
		if ctx.Err() != nil {
			return fsapi.Errorf(fsapi.Interrupted, "kv: scrub %s: %w", s.o.Dir, context.Cause(ctx))
		}
		if err := s.verifyFile(name, func(d *database) error { return d.verifyTable(ctx, name) }); err != nil {
			return err
		}
	}
	s.damage.CompareAndSwap(known, nil) // the file is gone, or the error was transient
	return nil
}

// verifyFile runs verify. It records corruption as damage to name, and a media error if that recurs while the disk delivers another
// file. It only returns other errors.
func (s *store) verifyFile(name string, verify func(*database) error) error {
	var err error
	for range 2 {
		if err = s.withDatabase(verify); !fsapi.IsMediaError(err) {
			break
		}
		if outage := s.withDatabase((*database).probe); fsapi.IsMediaError(outage) {
			return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "kv: scrub %s: its disk does not respond: %v", name, outage)
		}
	}
	if !pebble.IsCorruptionError(err) && !fsapi.IsMediaError(err) && !errors.Is(err, errUnreadable) {
		return fsapi.Wrap(errKind(err), err, "kv: scrub "+name)
	}
	err = damagedFile(name, err)
	s.reportDamage(err)
	return err
}

// probe reads from the device a file that no scrub covers.
func (d *database) probe() error {
	desc, err := pebble.Peek(d.dir, d.guard)
	if err != nil {
		return err
	}
	f, err := d.guard.Open(desc.OptionsFilename, fromDevice{})
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.ReadAt(make([]byte, 1), 0)
	return err
}

func damagedFile(name string, cause error) error {
	return fsapi.Errorf(fsapi.Corrupt, "kv: %s is damaged: %w", name, cause)
}

// errUnreadable marks damage that Pebble does not call corruption.
var errUnreadable = errors.New("it cannot be read")

// withDatabase keeps the current database open during fn.
func (s *store) withDatabase(fn func(*database) error) error {
	for {
		d := s.cur.Load()
		if d.acquire() {
			defer d.release()
			return fn(d)
		}
		if s.cur.Load() == d {
			return fsapi.Errorf(fsapi.Closed, "kv: the database in %s is closed", d.dir)
		}
	}
}

func (d *database) liveTablePaths() (names []string, err error) {
	levels, err := d.db.SSTables()
	for _, level := range levels {
		for i := range level {
			names = append(names, path.Join(d.dir, level[i].BackingSSTNum.String()+".sst"))
		}
	}
	return names, readError(err)
}

// verifyTable checks every block of a table, unless a compaction has replaced it.
func (d *database) verifyTable(ctx context.Context, name string) error {
	err := d.readTable(ctx, name)
	if err == nil {
		return nil
	}
	if live, lerr := d.liveTablePaths(); lerr != nil || !slices.Contains(live, name) {
		return lerr
	}
	if errors.Is(err, os.ErrNotExist) {
		return errors.Join(errUnreadable, err)
	}
	return err
}

func (d *database) readTable(ctx context.Context, name string) error {
	f, err := d.guard.Open(name, fromDevice{})
	if err != nil {
		return err
	}
	file, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(ctx, file, d.scrubOptions)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	defer func() { _ = r.Close() }() // it was only read
	return r.ValidateBlockChecksums()
}

// verifyManifest checks the manifest's records. Pebble reads them only in Open, where it treats the first bad one as
// the end of the file.
func (d *database) verifyManifest() error {
	desc, err := pebble.Peek(d.dir, d.guard)
	if err != nil {
		return err
	}
	f, err := d.guard.Open(desc.ManifestFilename, fromDevice{})
	if errors.Is(err, os.ErrNotExist) {
		return nil // the manifest has just been rotated
	}
	if err != nil {
		return err
	}
	defer f.Close()
	before, err := f.Stat()
	if err != nil {
		return err
	}
	records := record.NewReader(io.NewSectionReader(f, 0, before.Size()), 0)
	for err == nil {
		var r io.Reader
		if r, err = records.Next(); err == nil {
			_, err = io.Copy(io.Discard, r)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	if !record.IsInvalidRecord(err) {
		return err
	}
	d.db.Metrics() // waits for a record that is being written
	if after, err := f.Stat(); err != nil || after.Size() != before.Size() || d.guard.failure() != nil {
		return err
	}
	return errors.Join(errUnreadable, err)
}
