package bucket

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// decoder consumes integers and strings. After the first error, bad is set and every read returns zero.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) take(n uint64) []byte {
	if d.bad || n > uint64(len(d.b)) {
		d.bad = true
		return nil
	}
	b := d.b[:n:n]
	d.b = d.b[n:]
	return b
}

func (d *decoder) uvarint() uint64 {
	n, w := binary.Uvarint(d.b)
	if d.bad || w <= 0 || w > 1 && d.b[w-1] == 0 {
		d.bad = true
		return 0
	}
	d.b = d.b[w:]
	return n
}

func (d *decoder) size() int64 {
	n := d.uvarint()
	if n > math.MaxInt64 {
		d.bad = true
		return 0
	}
	return int64(n)
}

func (d *decoder) text() string { return string(d.take(d.uvarint())) }

// count reads the length of a list whose elements have at least one byte each.
func (d *decoder) count() int {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		d.bad = true
		return 0
	}
	return int(n)
}

func (d *decoder) ref() (r objectRef) {
	r.epoch, r.number = d.uvarint(), d.uvarint()
	copy(r.salt[:], d.take(saltLen))
	return r
}

func (d *decoder) end(what string) error {
	if d.bad || len(d.b) > 0 {
		return fsapi.Errorf(fsapi.Corrupt, "it is not a valid %s: cannot decode its last %d bytes", what, len(d.b))
	}
	return nil
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendRef(b []byte, r objectRef) []byte {
	b = binary.AppendUvarint(b, r.epoch)
	b = binary.AppendUvarint(b, r.number)
	return append(b, r.salt[:]...)
}

// head is the root object. It names the current manifest and the current writer's epoch.
type head struct {
	epoch      uint64 // stored in the header
	salt       salt   // stored in the header; lets a writer recognize its own head
	writerName string // for display
	// manifest has number 0 before the first checkpoint.
	manifest objectRef
	// replayFrom is the first journal object that the manifest does not cover.
	replayFrom uint64
}

func (h *head) encode() []byte {
	b := appendText(nil, h.writerName)
	b = appendRef(b, h.manifest)
	return binary.AppendUvarint(b, h.replayFrom)
}

func decodeHead(hd header, plain []byte) (h head, err error) {
	if hd.kind != kindHead {
		return h, fsapi.Errorf(fsapi.Corrupt, "it is of kind %d, not a head", hd.kind)
	}
	d := decoder{b: plain}
	h = head{epoch: hd.epoch, salt: hd.salt, writerName: d.text(), manifest: d.ref(), replayFrom: d.uvarint()}
	return h, d.end("head")
}

// manifest describes one checkpoint.
type manifest struct {
	objectRef
	replayFrom uint64 // as in head
	files      []inlineFile
	tables     []tableEntry
	garbage    []garbage
}

// inlineFile is one of Pebble's metadata files, stored inline in the manifest.
type inlineFile struct {
	name string
	data []byte
}

// tableEntry is a table of Pebble's directory and the object that holds it.
type tableEntry struct {
	name string
	size int64 // plaintext, bytes
	ref  objectRef
}

// garbage names objects that neither this manifest nor any later one needs: the object key or, if key is empty, the
// journal objects [first, last].
type garbage struct {
	sinceUnixMilli int64
	key            string
	first, last    uint64
}

func (m *manifest) encode() []byte {
	b := binary.AppendUvarint(nil, m.replayFrom)
	b = binary.AppendUvarint(b, uint64(len(m.files)))
	for _, f := range m.files {
		b = appendText(appendText(b, f.name), string(f.data))
	}
	b = binary.AppendUvarint(b, uint64(len(m.tables)))
	for _, t := range m.tables {
		b = binary.AppendUvarint(appendText(b, t.name), uint64(t.size))
		b = appendRef(b, t.ref)
	}
	b = binary.AppendUvarint(b, uint64(len(m.garbage)))
	for _, g := range m.garbage {
		b = appendText(binary.AppendUvarint(b, uint64(g.sinceUnixMilli)), g.key)
		b = binary.AppendUvarint(b, g.first)
		b = binary.AppendUvarint(b, g.last)
	}
	return b
}

func decodeManifest(hd header, plain []byte) (m manifest, err error) {
	if hd.kind != kindManifest {
		return m, fsapi.Errorf(fsapi.Corrupt, "it is of kind %d, not a manifest", hd.kind)
	}
	d := decoder{b: plain}
	m.objectRef = objectRef{hd.epoch, hd.number, hd.salt}
	m.replayFrom = d.uvarint()
	for range d.count() {
		m.files = append(m.files, inlineFile{d.fileName(), d.take(d.uvarint())})
	}
	for range d.count() {
		m.tables = append(m.tables, tableEntry{d.fileName(), d.size(), d.ref()})
	}
	for range d.count() {
		m.garbage = append(m.garbage, garbage{sinceUnixMilli: d.size(), key: d.text(), first: d.uvarint(), last: d.uvarint()})
	}
	return m, d.end("manifest")
}

// fileName reads a file name and rejects any that could escape its directory.
func (d *decoder) fileName() string {
	s := d.text()
	d.bad = d.bad || s == "" || s == "." || s == ".." || len(s) > 255 || strings.ContainsAny(s, "/\\\x00")
	return s
}
