package ninep

// Tgetattr asks for attributes.
type Tgetattr struct {
	Fid  uint32
	Mask AttrMask
}

// Rgetattr returns the attributes selected by Mask. Blocks counts 512-byte units, and Rdev is a Linux dev_t.
type Rgetattr struct {
	Mask        AttrMask
	Qid         Qid
	Mode        uint32
	Uid         uint32
	Gid         uint32
	Nlink       uint64
	Rdev        uint64
	Size        uint64
	BlockSize   uint64
	Blocks      uint64
	Atime       Time
	Mtime       Time
	Ctime       Time
	Btime       Time
	Gen         uint64
	DataVersion uint64
}

// Tsetattr sets the attributes selected by Mask.
type Tsetattr struct {
	Fid   uint32
	Mask  SetMask
	Mode  uint32
	Uid   uint32
	Gid   uint32
	Size  uint64
	Atime Time
	Mtime Time
}

// Rsetattr answers a Tsetattr.
type Rsetattr struct{}

// Tstatfs asks for the size of the file system.
type Tstatfs struct{ Fid uint32 }

// Rstatfs returns the fields of statfs(2).
type Rstatfs struct {
	FSType      uint32
	BlockSize   uint32
	Blocks      uint64
	BlocksFree  uint64
	BlocksAvail uint64
	Files       uint64
	FilesFree   uint64
	FSID        uint64
	NameLen     uint32
}

// Txattrwalk prepares NewFid for reading an extended attribute of Fid. If Name is empty, NewFid reads the
// NUL-terminated names of all extended attributes.
type Txattrwalk struct {
	Fid    uint32
	NewFid uint32
	Name   string
}

// Rxattrwalk returns the size of the value or list in bytes.
type Rxattrwalk struct{ Size uint64 }

// Txattrcreate prepares Fid for writing an extended attribute of Size bytes, which is set when Fid is clunked.
// Flags are those of setxattr(2).
type Txattrcreate struct {
	Fid   uint32
	Name  string
	Size  uint64
	Flags uint32
}

// Rxattrcreate answers a Txattrcreate.
type Rxattrcreate struct{}

// Type implements Message.
func (*Tgetattr) Type() Type { return TypeTgetattr }

// Type implements Message.
func (*Rgetattr) Type() Type { return TypeRgetattr }

// Type implements Message.
func (*Tsetattr) Type() Type { return TypeTsetattr }

// Type implements Message.
func (*Rsetattr) Type() Type { return TypeRsetattr }

// Type implements Message.
func (*Tstatfs) Type() Type { return TypeTstatfs }

// Type implements Message.
func (*Rstatfs) Type() Type { return TypeRstatfs }

// Type implements Message.
func (*Txattrwalk) Type() Type { return TypeTxattrwalk }

// Type implements Message.
func (*Rxattrwalk) Type() Type { return TypeRxattrwalk }

// Type implements Message.
func (*Txattrcreate) Type() Type { return TypeTxattrcreate }

// Type implements Message.
func (*Rxattrcreate) Type() Type { return TypeRxattrcreate }

func (m *Tgetattr) fields(c *coder) {
	u32(c, &m.Fid)
	u64(c, &m.Mask)
}

func (m *Rgetattr) fields(c *coder) {
	u64(c, &m.Mask)
	m.Qid.fields(c)
	u32(c, &m.Mode, &m.Uid, &m.Gid)
	u64(c, &m.Nlink, &m.Rdev, &m.Size, &m.BlockSize, &m.Blocks)
	m.Atime.fields(c)
	m.Mtime.fields(c)
	m.Ctime.fields(c)
	m.Btime.fields(c)
	u64(c, &m.Gen, &m.DataVersion)
}

func (m *Tsetattr) fields(c *coder) {
	u32(c, &m.Fid)
	u32(c, &m.Mask)
	u32(c, &m.Mode, &m.Uid, &m.Gid)
	u64(c, &m.Size)
	m.Atime.fields(c)
	m.Mtime.fields(c)
}

func (*Rsetattr) fields(*coder) {}

func (m *Tstatfs) fields(c *coder) { u32(c, &m.Fid) }

func (m *Rstatfs) fields(c *coder) {
	u32(c, &m.FSType, &m.BlockSize)
	u64(c, &m.Blocks, &m.BlocksFree, &m.BlocksAvail, &m.Files, &m.FilesFree, &m.FSID)
	u32(c, &m.NameLen)
}

func (m *Txattrwalk) fields(c *coder) {
	u32(c, &m.Fid, &m.NewFid)
	c.str(&m.Name)
}

func (m *Rxattrwalk) fields(c *coder) { u64(c, &m.Size) }

func (m *Txattrcreate) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	u64(c, &m.Size)
	u32(c, &m.Flags)
}

func (*Rxattrcreate) fields(*coder) {}
