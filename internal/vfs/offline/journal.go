package offline

import (
	"bufio"
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// journal is the encrypted copy of the spool on the local disk: a data file, to which each write is appended once, and an
// index, which is replaced after the data is durable. A crash therefore leaves the state of one save. It is not safe for
// concurrent use.
type journal struct {
	dir     Dir
	keyFile string
	owner   writer      // of the batches of earlier releases
	aead    cipher.AEAD // nil: not loaded

	data   string            // name of the data file; "": the next save begins one
	size   int64             // of the data file
	stored map[blockID]int64 // offsets in it
	legacy []string          // directories of earlier releases, which the next save replaces
}

// index lists the content of a journal. It is stored with gob.
type index struct {
	Version int
	Data    string
	Batches []*batch
	Legacy  []string // journal.legacy
}

// block is a stored remote.Write.
type block struct {
	Off       int64 // in the user's file, or its new size
	Truncates bool
	At        int64 // in the data file
	Len       int   // without the cipher's overhead
}

// blockID identifies the bytes of a write, which are never modified.
type blockID struct {
	first *byte
	len   int
}

const (
	journalName  = "journal"
	indexName    = "index"
	indexVersion = 2

	// maxGarbage is how many bytes of delivered writes the data file may hold, beyond as many as are undelivered.
	maxGarbage = 16 << 20
)

func (j *journal) path(name string) string {
	return filepath.Join(j.dir.join(spoolName), journalName, name)
}

// blockContext binds a block to its place.
func blockContext(data string, at int64) []byte { return fmt.Append(nil, data, " ", at) }

// load returns the batches that earlier mounts have left, oldest first. It changes nothing on the disk.
func (j *journal) load(withData bool) ([]*batch, error) {
	x, err := j.loadIndex()
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Corrupt, "%s has unsent files, but is damaged, lacks its key or is of a later release (%v): "+
			"restore %s, upgrade, or save it with its key (cp -rL %s ELSEWHERE) and delete it", j.path(""), err, j.dir.join(keyName), j.dir)
	}
	if withData && len(x.Batches) > 0 {
		if err := j.loadData(&x); err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "read the unsent files")
		}
	}
	older, err := j.loadLegacy(x.Legacy, withData)
	return append(older, x.Batches...), err
}

func (j *journal) loadIndex() (x index, err error) {
	sealed, err := os.ReadFile(j.path(indexName))
	if errors.Is(err, fs.ErrNotExist) {
		return x, nil
	} else if err != nil {
		return x, err
	}
	if j.aead, err = j.dir.loadKey(); err != nil {
		return x, err
	}
	plain, err := j.aead.Open(nil, nil, sealed, []byte(indexName))
	if err != nil {
		return x, err
	}
	if err := gob.NewDecoder(bytes.NewReader(plain)).Decode(&x); err != nil {
		return x, err
	}
	if x.Version != indexVersion {
		return x, fmt.Errorf("it has version %d", x.Version)
	}
	return x, nil
}

// loadData reads the writes of all entries. A damaged block affects only its own file.
func (j *journal) loadData(x *index) error {
	f, err := os.Open(j.path(x.Data))
	if err != nil {
		return err
	}
	defer f.Close()
	j.data, j.stored = x.Data, map[blockID]int64{}
	for _, b := range x.Batches {
		for _, e := range b.Entries {
			if err := j.loadWrites(f, e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (j *journal) loadWrites(f io.ReaderAt, e *entry) error {
	for _, k := range e.Blocks {
		if k.Truncates {
			e.writes = append(e.writes, remote.Write{Size: &k.Off})
			continue
		}
		sealed := make([]byte, k.Len+j.aead.Overhead())
		if _, err := f.ReadAt(sealed, k.At); err != nil && !errors.Is(err, io.EOF) { // it may be readable later
			return err
		}
		j.size = max(j.size, k.At+int64(len(sealed)))
		plain, err := j.aead.Open(sealed[:0], nil, sealed, blockContext(j.data, k.At))
		if err != nil {
			e.Damaged = true
			continue
		}
		e.writes = append(e.writes, remote.Write{Off: k.Off, Data: plain})
		j.stored[blockID{&plain[0], len(plain)}] = k.At
	}
	e.Blocks = nil
	return nil
}

// prepare makes the key and the directory, unless they exist.
func (j *journal) prepare() (err error) {
	if err := osfs.MkdirSynced(osfs.OS{}, j.dir.join(spoolName), 0o700); err != nil {
		return err
	}
	if j.data != "" {
		return nil
	}
	if j.aead, err = j.dir.loadKey(); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := j.dir.createKey(j.keyFile); err != nil {
		return err
	}
	j.aead, err = j.dir.loadKey()
	return err
}

// probe fails if a save probably would.
func (j *journal) probe() error {
	if err := j.prepare(); err != nil {
		return err
	}
	name := j.dir.join("probe")
	defer func() { _ = os.Remove(name) }()
	return osfs.WriteSynced(osfs.OS{}, name, []byte{0}, 0o600)
}

// save replaces the content of the journal. It sets the Blocks of the entries, which must be copies. After an error the
// disk has the former content, or the new one.
func (j *journal) save(batches []*batch) error {
	if len(batches) == 0 {
		return j.clear()
	}
	if err := j.prepare(); err != nil {
		return err
	}
	if err := osfs.MkdirSynced(osfs.OS{}, j.path(""), 0o700); err != nil {
		return err
	}
	if err := j.saveData(batches); err != nil {
		return err
	}
	var plain bytes.Buffer
	if err := gob.NewEncoder(&plain).Encode(index{Version: indexVersion, Data: j.data, Batches: batches, Legacy: j.legacy}); err != nil {
		return err
	}
	if err := osfs.ReplaceFile(osfs.OS{}, j.path(indexName), j.aead.Seal(nil, nil, plain.Bytes(), []byte(indexName)), 0o600); err != nil {
		return err
	}
	files, _ := os.ReadDir(j.path("")) // what stays only takes space, until the next save
	for _, f := range files {
		if f.Name() != indexName && f.Name() != j.data {
			_ = os.Remove(j.path(f.Name()))
		}
	}
	return j.removeLegacy()
}

// saveData makes the writes durable in the data file, or in a new one if that is mostly garbage or has vanished.
func (j *journal) saveData(batches []*batch) (err error) {
	var entries []*entry
	var live int64
	for _, b := range batches {
		entries = append(entries, b.Entries...)
		for _, e := range b.Entries {
			live += e.memory() + int64(len(e.writes)*j.aead.Overhead())
		}
	}
	name, size, known := j.data, j.size, j.stored
	isNew := name == "" || size > 2*live+maxGarbage || !osfs.MayExist(osfs.OS{}, j.path(name))
	if isNew {
		name, size, known = "data-"+rand.Text(), 0, nil
	}
	f, err := os.OpenFile(j.path(name), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { // no index refers to what a failure leaves, and other programs need the space
		if err != nil && isNew {
			_ = os.Remove(f.Name())
		} else if err != nil {
			_ = f.Truncate(j.size)
		}
		_ = f.Close() // Sync reports a failure
	}()
	out, stored := bufio.NewWriterSize(io.NewOffsetWriter(f, size), 256<<10), map[blockID]int64{}
	var sealed []byte
	for _, e := range entries {
		e.Blocks = slices.Grow([]block(nil), len(e.writes))
		for _, w := range e.writes {
			if w.Size != nil {
				e.Blocks = append(e.Blocks, block{Off: *w.Size, Truncates: true})
				continue
			}
			id := blockID{&w.Data[0], len(w.Data)}
			at, ok := known[id]
			if !ok {
				sealed = j.aead.Seal(sealed[:0], nil, w.Data, blockContext(name, size))
				if _, err := out.Write(sealed); err != nil {
					return err
				}
				at, size = size, size+int64(len(sealed))
			}
			stored[id] = at
			e.Blocks = append(e.Blocks, block{Off: w.Off, At: at, Len: len(w.Data)})
		}
	}
	if err := out.Flush(); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if isNew {
		if err := (osfs.OS{}).SyncDir(j.path("")); err != nil {
			return err
		}
	}
	j.data, j.size, j.stored = name, size, stored
	return nil
}

// clear deletes the journal.
func (j *journal) clear() error {
	if err := j.removeLegacy(); err != nil { // first, since the index says that they are replaced
		return err
	}
	if err := removeIndexed(j.path("")); err != nil {
		return err
	}
	j.data, j.size, j.stored = "", 0, nil
	return nil
}

// removeIndexed deletes a directory, its index first, so that one with an index is always complete.
func removeIndexed(dir string) error {
	if err := os.Remove(filepath.Join(dir, indexName)); err == nil {
		if err := (osfs.OS{}).SyncDir(dir); err != nil {
			return err
		}
	} else if !osfs.Absent(err) {
		return err
	}
	_ = os.RemoveAll(dir) // on failure the next mount removes it
	return nil
}
