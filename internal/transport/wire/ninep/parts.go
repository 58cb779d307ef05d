package ninep

// Qid is the server's identifier for a file. Path is unique to the file, and Version changes with it.
type Qid struct {
	Type    QidType
	Version uint32
	Path    uint64
}

func (q *Qid) fields(c *coder) {
	c.u8((*uint8)(&q.Type))
	u32(c, &q.Version)
	u64(c, &q.Path)
}

// Time is in seconds and nanoseconds since 1970.
type Time struct{ Sec, Nsec uint64 }

func (t *Time) fields(c *coder) { u64(c, &t.Sec, &t.Nsec) }

// Dirent is an entry of a directory in an Rreaddir.
type Dirent struct {
	Qid    Qid
	Offset uint64 // the Treaddir.Offset that continues after this entry
	Type   uint8  // d_type of readdir(3)
	Name   string
}

func (e *Dirent) fields(c *coder) {
	e.Qid.fields(c)
	u64(c, &e.Offset)
	c.u8(&e.Type)
	c.str(&e.Name)
}

// Size returns the encoded size of the entry in bytes.
func (e *Dirent) Size() int { return 13 + 8 + 1 + 2 + len(e.Name) }

// Append appends the entry. It panics for a name of more than 65535 bytes.
func (e *Dirent) Append(b []byte) []byte {
	c := coder{b: b, writes: true}
	e.fields(&c)
	return c.b
}

// ParseDirents reads the entries of an Rreaddir.
func ParseDirents(b []byte) (list []Dirent, err error) {
	c := coder{b: b}
	for len(c.b) > 0 {
		var e Dirent
		e.fields(&c)
		if c.err != nil {
			return nil, c.err
		}
		list = append(list, e)
	}
	return list, nil
}
