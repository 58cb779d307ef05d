package transfer

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// journalHead begins the first line of a journal, and is followed by the description of the copy in hexadecimal.
// Each further line is a record in 32 hexadecimal digits, a space, and the CRC-32C of those digits in 8.
// Truncated and damaged lines are skipped.
const journalHead = "strake copy journal 1 "

// record describes the file that a run created or found at one destination path. It is written before the
// change, so that a killed run leaves nothing unrecorded. Its fields are truncated SHA-256 hashes.
type record struct {
	path uint64
	// copy hashes the type, size, mtime, target and device number of the copy, to detect that a user has changed
	// or replaced it. Its lowest bit is importedBit.
	copy uint32
	// source hashes the source's size, mtime and ctime. It is 0 if the copy is not known to have that version's
	// content.
	source uint32
}

// importedBit is set if a run created the file, as opposed to finding it in the destination.
const importedBit = 1

func recordOf(b []byte) record {
	return record{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:]), binary.BigEndian.Uint32(b[12:])}
}

// sumOf spreads a hash of its arguments over the fields of a record.
func sumOf(text string, numbers ...int64) record {
	b := append(make([]byte, 0, 256), text...)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	sum := sha256.Sum256(b)
	return recordOf(sum[:])
}

func copySum(e *Entry) uint32 {
	var mtime int64
	if e.Type == fsapi.TypeRegular { // for other types the mtime says nothing about the content
		mtime = e.Mtime.UnixNano()
	}
	return sumOf(e.Target, int64(e.Type), e.Size, mtime, int64(e.Rdev)).copy &^ importedBit
}

func sourceSum(e *Entry) uint32 {
	return max(1, sumOf("", e.Size, e.Mtime.UnixNano(), e.Ctime.UnixNano()).source)
}

// legacyRecord returns the record that releases before 0.14.0 wrote for a file that they had copied or found.
func legacyRecord(e *Entry) record {
	identity := "path\x00" + e.Path
	if e.Nlink > 1 {
		identity = fmt.Sprintf("inode\x00%d:%d", e.ID.Dev, e.ID.Ino)
	}
	return sumOf(fmt.Sprintf("%s\x00%d\x00%d\x00%d", identity, e.Size, e.Mtime.UnixNano(), e.Ctime.UnixNano()))
}

// Journal is an append-only log of the files that the runs of one migration have imported. It lets
// Options.Delete spare files that users wrote in the destination, and reveals source files that changed without
// a new mtime.
//
// Lookups see only the records of earlier runs. A nil Journal is empty and records nothing. Safe for concurrent
// use.
type Journal struct {
	earlier []record // sorted by path; not changed after OpenJournal

	mu sync.Mutex
	f  *os.File      // nil if read-only
	w  *bufio.Writer // guarded by mu
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// OpenJournal loads the journal at path. Unless readOnly is set, it opens the file for appending and creates it
// if necessary. description identifies the copy; if the file has another, OpenJournal returns fsapi.Exist.
func OpenJournal(path, description string, readOnly bool) (*Journal, error) {
	flags := os.O_RDWR | os.O_CREATE | os.O_APPEND
	if readOnly {
		flags = os.O_RDONLY
	}
	f, err := os.OpenFile(path, flags, 0o600)
	if readOnly && errors.Is(err, os.ErrNotExist) {
		return &Journal{}, nil
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "open the journal of the copy")
	}
	j, head := &Journal{}, journalHead+hex.EncodeToString([]byte(description))
	empty, err := j.load(f, head)
	if err != nil || readOnly {
		f.Close()
		return j, err
	}
	j.f, j.w = f, bufio.NewWriterSize(f, 64<<10)
	if !empty { // write only a newline, which ends a truncated last line
		head = ""
	}
	fmt.Fprintln(j.w, head)
	if err := j.Flush(); err != nil {
		f.Close()
		return nil, err
	}
	return j, nil
}

func (j *Journal) load(f *os.File, head string) (empty bool, err error) {
	r := bufio.NewReaderSize(f, 1<<20)
	line, err := r.ReadSlice('\n')
	if empty = len(line) == 0; !empty && string(line) != head+"\n" {
		return false, fsapi.Errorf(fsapi.Exist,
			"%s is the journal of another copy, or no journal: name another with --journal, or remove it", f.Name())
	}
	for err == nil || errors.Is(err, bufio.ErrBufferFull) {
		line, err = r.ReadSlice('\n')
		var b [16]byte
		if len(line) == lineLen {
			if _, err := hex.Decode(b[:], line[:2*len(b)]); err == nil && bytes.Equal(line, lineOf(b)) {
				j.earlier = append(j.earlier, recordOf(b[:]))
			}
		}
	}
	if !errors.Is(err, io.EOF) {
		return false, fsapi.Wrap(fsapi.IO, err, "read the journal "+f.Name())
	}
	slices.SortFunc(j.earlier, func(a, b record) int { return cmp.Compare(a.path, b.path) })
	return empty, nil
}

func lineOf(b [16]byte) []byte {
	line := hex.AppendEncode(make([]byte, 0, lineLen), b[:])
	sum := binary.BigEndian.AppendUint32(nil, crc32.Checksum(line, castagnoli))
	return append(hex.AppendEncode(append(line, ' '), sum), '\n')
}

const lineLen = 32 + 1 + 8 + 1

// hasHistory reports whether an earlier run left any record.
func (j *Journal) hasHistory() bool { return j != nil && len(j.earlier) > 0 }

func (j *Journal) recordsAt(path uint64) []record {
	i, _ := slices.BinarySearchFunc(j.earlier, path, func(r record, path uint64) int { return cmp.Compare(r.path, path) })
	end := i
	for end < len(j.earlier) && j.earlier[end].path == path {
		end++
	}
	return j.earlier[i:end]
}

// imported reports whether an earlier run created old at the path to, and its content has not changed since.
// seen reports whether a source ever had such a file there, even if no run created it.
func (j *Journal) imported(to string, old *Entry) (imported, seen bool) {
	if !j.hasHistory() || old == nil || old.Type == 0 {
		return false, false
	}
	sum := copySum(old)
	for _, r := range j.recordsAt(sumOf(to).path) {
		imported = imported || r.copy == sum|importedBit
		seen = seen || r.copy&^importedBit == sum
	}
	return imported, seen
}

// lookup reports in known whether equal size and mtime suffice to accept old as the copy of e. They do if this
// version of e was recorded, or if this is the first run. imported is as for the method of that name.
func (j *Journal) lookup(to string, e, old *Entry) (known, imported bool) {
	if !j.hasHistory() {
		return true, false
	}
	records := j.recordsAt(sumOf(to).path)
	if len(records) == 0 {
		former := legacyRecord(e)
		known = slices.Contains(j.recordsAt(former.path), former)
		return known, known && copySum(e) == copySum(old)
	}
	source := sourceSum(e)
	imported, _ = j.imported(to, old)
	return slices.ContainsFunc(records, func(r record) bool { return r.source == source }), imported
}

// add records that the path to has, or is about to get, a copy of e. known asserts that a file there with the
// size and mtime of e has its content. Write errors are returned by Flush.
func (j *Journal) add(to string, e *Entry, imported, known bool) {
	if j == nil || j.f == nil {
		return
	}
	r := record{path: sumOf(to).path, copy: copySum(e)}
	if imported {
		r.copy |= importedBit
	}
	if known && e.Type == fsapi.TypeRegular {
		r.source = sourceSum(e)
	}
	if slices.Contains(j.recordsAt(r.path), r) {
		return
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], r.path)
	binary.BigEndian.PutUint32(b[8:], r.copy)
	binary.BigEndian.PutUint32(b[12:], r.source)
	j.mu.Lock()
	defer j.mu.Unlock()
	_, _ = j.w.Write(lineOf(b))
}

// Flush writes the buffered records to the file, without syncing it.
func (j *Journal) Flush() error {
	if j == nil || j.f == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return fsapi.Wrap(fsapi.IO, j.w.Flush(), "write the journal "+j.f.Name())
}

// Close makes the journal durable.
func (j *Journal) Close() error {
	if j == nil || j.f == nil {
		return nil
	}
	return errors.Join(j.Flush(), fsapi.Wrap(fsapi.IO, j.f.Sync(), "write the journal"), j.f.Close())
}
