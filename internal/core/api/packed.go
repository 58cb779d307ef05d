package api

import (
	"encoding/binary"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// PackedListing is the media type of a Listing in varints, which a client asks for with Accept. As JSON, a listing costs
// several times as much as reading the directory. Entries lack Btime, Used and ETag, and strings hold any bytes.
const PackedListing = "application/vnd.strake.listing"

// Pack encodes l as a PackedListing.
func (l *Listing) Pack() []byte {
	p := packer{b: make([]byte, 0, 64*len(l.Entries))}
	p.listing(l)
	return p.b
}

// UnpackListing decodes a PackedListing. It returns fsapi.Corrupt if b is malformed.
func UnpackListing(b []byte) (l Listing, err error) {
	p := packer{b: b, unpacking: true}
	if p.listing(&l); p.broken || len(p.b) > 0 {
		return Listing{}, fsapi.Errorf(fsapi.Corrupt, "the listing is damaged")
	}
	return l, nil
}

// packer appends values to b, or consumes them from it. Each method serves both directions, so that encoding and
// decoding cannot disagree.
type packer struct {
	b                 []byte
	unpacking, broken bool
}

func (p *packer) listing(l *Listing) {
	const minEntry = 17 // bytes: one for each value
	p.text(&l.Next)
	if n := p.count(len(l.Entries), minEntry); p.unpacking {
		l.Entries = make([]Meta, n)
	}
	for i := range l.Entries {
		m := &l.Entries[i]
		p.text(&m.Name)
		p.text(&m.Type)
		p.text(&m.Target)
		packNumber(p, &m.Ino)
		packNumber(p, &m.Size)
		for _, n := range [...]*uint32{&m.Mode, &m.Uid, &m.Gid, &m.Nlink, &m.Rdev} {
			packNumber(p, n)
		}
		for _, t := range [...]*time.Time{&m.Atime, &m.Mtime, &m.Ctime} {
			sec, nsec := t.Unix(), int64(t.Nanosecond())
			packNumber(p, &sec)
			if packNumber(p, &nsec); p.unpacking {
				*t = time.Unix(sec, nsec)
			}
		}
		p.xattrs(m)
	}
}

func (p *packer) xattrs(m *Meta) {
	n := p.count(len(m.Xattrs), 2)
	if !p.unpacking {
		for name, value := range m.Xattrs {
			p.text(&name)
			p.text(new(string(value)))
		}
		return
	}
	if n > 0 {
		m.Xattrs = map[string][]byte{}
	}
	for range n {
		var name, value string
		p.text(&name)
		p.text(&value)
		m.Xattrs[name] = []byte(value)
	}
}

// count packs n, or unpacks a number of items of at least size bytes each.
func (p *packer) count(n, size int) int {
	v := uint64(n)
	if packNumber(p, &v); p.unpacking && v > uint64(len(p.b)/size) {
		p.broken, v = true, 0
	}
	return int(v)
}

func (p *packer) text(s *string) {
	if n := p.count(len(*s), 1); p.unpacking {
		*s, p.b = string(p.b[:n]), p.b[n:]
	} else {
		p.b = append(p.b, *s...)
	}
}

func packNumber[T uint32 | uint64 | int64](p *packer, v *T) {
	if !p.unpacking {
		p.b = binary.AppendUvarint(p.b, uint64(*v))
	} else if u, n := binary.Uvarint(p.b); n > 0 {
		*v, p.b = T(u), p.b[n:]
	} else {
		p.broken = true
	}
}
