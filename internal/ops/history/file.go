package history

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The history file consists of:
//   - a header, as one line of JSON;
//   - Keep little-endian float32 values for each series of each ring, in the header's order;
//   - the CRC-32C of all preceding bytes.
const (
	format = "strake history 1"
	// maxFile limits the size of the file, in bytes. A full history is smaller.
	maxFile = 32 << 20
)

type header struct {
	Format string       `json:"format"`
	Rings  []ringHeader `json:"rings"`
}

type ringHeader struct {
	Every  int64    `json:"every_ns"`
	Keep   int      `json:"keep"`
	Last   int64    `json:"last"`
	Series []string `json:"series"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Open loads the history file, if it exists. It returns a usable, empty Log even with an error, which is
// fsapi.Corrupt if the file cannot be decoded.
func Open(o Options) (*Log, error) {
	if o.Resolutions == nil {
		o.Resolutions = Resolutions()
	}
	l := &Log{o: o}
	for _, r := range o.Resolutions {
		l.rings = append(l.rings, newRing(r))
	}
	b, err := read(o.FS, o.Path)
	if errors.Is(err, os.ErrNotExist) {
		return l, nil
	}
	if err != nil {
		return l, fsapi.Wrap(fsapi.IO, err, "read "+o.Path)
	}
	old, err := decode(b)
	for i, r := range old { // drop rings whose resolution has changed, as after an upgrade
		if i < len(l.rings) && r.Resolution == l.rings[i].Resolution {
			l.rings[i] = r
		}
	}
	return l, err
}

func read(fs osfs.FS, path string) ([]byte, error) {
	f, err := fs.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	st, err := f.Stat()
	if err == nil && st.Size() > maxFile {
		err = fsapi.Errorf(fsapi.Corrupt, "it has %d bytes", st.Size())
	}
	var b []byte
	if err == nil {
		b = make([]byte, st.Size())
		_, err = io.ReadFull(io.NewSectionReader(f, 0, st.Size()), b)
	}
	return b, errors.Join(err, f.Close())
}

func decode(b []byte) ([]*ring, error) {
	bad := func(why string) ([]*ring, error) {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the file with the metrics history cannot be read (%s): starting a new one", why)
	}
	line, rest, ok := bytes.Cut(b, []byte("\n"))
	if !ok || len(rest) < 4 {
		return bad("it is too short")
	}
	if crc32.Checksum(b[:len(b)-4], castagnoli) != binary.LittleEndian.Uint32(b[len(b)-4:]) {
		return bad("its checksum is wrong")
	}
	var h header
	if err := json.Unmarshal(line, &h); err != nil || h.Format != format {
		return bad("it is of another format")
	}
	rest = rest[:len(rest)-4]
	var rings []*ring
	for _, rh := range h.Rings {
		if rh.Every <= 0 || rh.Keep <= 0 || rh.Last < 0 || int64(len(rh.Series))*int64(rh.Keep)*4 > int64(len(rest)) || rh.Keep > maxFile {
			return bad("it lacks values")
		}
		r := newRing(Resolution{Every: time.Duration(rh.Every), Keep: rh.Keep})
		r.last = rh.Last
		for _, name := range rh.Series {
			values := make([]float32, rh.Keep)
			for i := range values {
				values[i] = math.Float32frombits(binary.LittleEndian.Uint32(rest[i*4:]))
			}
			r.values[name], rest = values, rest[rh.Keep*4:]
		}
		rings = append(rings, r)
	}
	return rings, nil
}

// Save atomically replaces the history file.
func (l *Log) Save() error {
	b, err := l.encode()
	if err != nil {
		return err
	}
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(l.o.FS, l.o.Path, b, 0o600), "write "+l.o.Path)
}

func (l *Log) encode() ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := header{Format: format}
	for _, r := range l.rings {
		h.Rings = append(h.Rings, ringHeader{int64(r.Every), r.Keep, r.last, slices.Sorted(maps.Keys(r.values))})
	}
	b, err := json.Marshal(h)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "encode the metrics history")
	}
	b = append(b, '\n')
	for i, r := range l.rings {
		for _, name := range h.Rings[i].Series {
			for _, v := range r.values[name] {
				b = binary.LittleEndian.AppendUint32(b, math.Float32bits(v))
			}
		}
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), nil
}
