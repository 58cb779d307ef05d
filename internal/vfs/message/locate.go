package message

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Locate is a read by a node that can reach the drives. The reply is a Located if all bytes are on drives of nodes, and
// otherwise has the bytes as its data, as for OpRead.
type Locate struct {
	Handle uint64
	vfs.LocateRequest
}

// Fields implements Message.
func (m *Locate) Fields(c *Coder) {
	num(c, &m.Handle)
	for _, n := range []*int64{&m.Off, &m.N, &m.AheadFrom, &m.AheadTo} {
		signed(c, n)
	}
}

// Located is the reply to Locate.
type Located struct{ vfs.Layout }

// Fields implements Message.
func (m *Located) Fields(c *Coder) {
	num(c, &m.Volume)
	signed(c, &m.N)
	list(c, &m.Extents, extent)
	list(c, &m.ReadAhead, extent)
	list(c, &m.Segments, func(c *Coder, s *vfs.SegmentLocation) {
		fixed(c, s.ID[:])
		signed(c, &s.Size)
		list(c, &s.Copies, copyLocation)
	})
	list(c, &m.Drives, func(c *Coder, d *vfs.DriveLocation) {
		num(c, &d.ID)
		num(c, &d.Node)
		flag(c, &d.Spindown)
	})
	num(c, &m.KeyringGeneration)
}

func extent(c *Coder, e *fsapi.Extent) {
	signed(c, &e.Off)
	signed(c, &e.Len)
	num(c, &e.Kind)
	num(c, &e.ChunkOff)
	num(c, &e.ChunkLen)
	fixed(c, e.Chunk[:])
	fixed(c, e.Loc.Segment[:])
	num(c, &e.Loc.Offset)
	num(c, &e.Loc.Length)
	octets(c, &e.Inline)
}

func copyLocation(c *Coder, p *fsapi.Placement) {
	text(c, &p.Tier)
	k, m := int64(p.K), int64(p.M)
	signed(c, &k)
	signed(c, &m)
	if c.decoding {
		p.K, p.M = int(k), int(m)
	}
	list(c, &p.Drives, num[fsapi.DriveID])
	timestamp(c, &p.Verified)
}
