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

// journalHead is the first line of a journal, with what it is about. Each line that follows is a record in 32
// hexadecimal digits, a space, and the CRC-32C of these digits in 8. What is cut short or damaged is passed over.
const journalHead = "strake copy journal 1 "

// record says what a run did under one path of the destination. It is written before the change, so that a killed run
// leaves nothing unrecorded. Its parts are the first bytes of SHA-256 sums.
type record struct {
	path uint64
	// copy covers what tells the copy from a file that somebody has changed or put there. Its lowest bit is broughtBit.
	copy uint32
	// source covers the source's size, mtime and ctime. 0: the copy is not known to have the content of that version.
	source uint32
}

// broughtBit says that a run created the name, and did not find it there.
const broughtBit = 1

func recordOf(b []byte) record {
	return record{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:]), binary.BigEndian.Uint32(b[12:])}
}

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
	if e.Type == fsapi.TypeRegular { // of others it says nothing about the content
		mtime = e.Mtime.UnixNano()
	}
	return sumOf(e.Target, int64(e.Type), e.Size, mtime, int64(e.Rdev)).copy &^ broughtBit
}

func sourceSum(e *Entry) uint32 {
	return max(1, sumOf("", e.Size, e.Mtime.UnixNano(), e.Ctime.UnixNano()).source)
}

// formerRecord is what releases before 0.14.0 wrote for a file that they had copied, or found to be there.
func formerRecord(e *Entry) record {
	who := "path\x00" + e.Path
	if e.Nlink > 1 {
		who = fmt.Sprintf("inode\x00%d:%d", e.ID.Dev, e.ID.Ino)
	}
	return sumOf(fmt.Sprintf("%s\x00%d\x00%d\x00%d", who, e.Size, e.Mtime.UnixNano(), e.Ctime.UnixNano()))
}

// Journal remembers what earlier runs of one copy have brought to its destination. A nil Journal knows nothing. Safe
// for concurrent use.
type Journal struct {
	earlier []record // sorted by path; not changed after OpenJournal

	mu sync.Mutex
	f  *os.File      // nil: it is only read
	w  *bufio.Writer // guarded by mu
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// OpenJournal reads the journal of copies of what. Unless readOnly is set, it creates a missing one, and adds to it.
// fsapi.Exist where it is another's.
func OpenJournal(path, what string, readOnly bool) (*Journal, error) {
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
	j, head := &Journal{}, journalHead+hex.EncodeToString([]byte(what))
	empty, err := j.load(f, head)
	if err != nil || readOnly {
		f.Close()
		return j, err
	}
	j.f, j.w = f, bufio.NewWriterSize(f, 64<<10)
	if !empty { // a line that was cut short is ended, so that the next is whole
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
		return false, fsapi.Errorf(fsapi.Exist, "%s is the journal of another copy, or no journal: name another with --journal, or remove it", f.Name())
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

// continues reports whether there was an earlier run.
func (j *Journal) continues() bool { return j != nil && len(j.earlier) > 0 }

func (j *Journal) recordsAt(path uint64) []record {
	i, _ := slices.BinarySearchFunc(j.earlier, path, func(r record, path uint64) int { return cmp.Compare(r.path, path) })
	end := i
	for end < len(j.earlier) && j.earlier[end].path == path {
		end++
	}
	return j.earlier[i:end]
}

// brought reports whether an earlier run created old at the path to, and nobody has changed its content since. seen
// says that a source had such a file there, whoever created it.
func (j *Journal) brought(to string, old *Entry) (brought, seen bool) {
	if !j.continues() || old == nil || old.Type == 0 {
		return false, false
	}
	sum := copySum(old)
	for _, r := range j.recordsAt(sumOf(to).path) {
		brought = brought || r.copy == sum|broughtBit
		seen = seen || r.copy&^broughtBit == sum
	}
	return brought, seen
}

// knows reports whether old, if it has the size and time of e, can be taken for its copy: because e was copied as
// it is now, or because nothing was ever noted. brought is as above.
func (j *Journal) knows(to string, e, old *Entry) (known, brought bool) {
	if !j.continues() {
		return true, false
	}
	records := j.recordsAt(sumOf(to).path)
	if len(records) == 0 {
		former := formerRecord(e)
		known = slices.Contains(j.recordsAt(former.path), former)
		return known, known && copySum(e) == copySum(old)
	}
	source := sourceSum(e)
	brought, _ = j.brought(to, old)
	return slices.ContainsFunc(records, func(r record) bool { return r.source == source }), brought
}

// add notes that the path to has, or is about to get, a copy of e. known says that a file there with the size and
// time of e has its content. Flush returns the errors.
func (j *Journal) add(to string, e *Entry, brought, known bool) {
	if j == nil || j.f == nil {
		return
	}
	r := record{path: sumOf(to).path, copy: copySum(e)}
	if brought {
		r.copy |= broughtBit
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

// Flush writes what was noted.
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
