package nfs4

// Stable is stable_how4.
type Stable uint32

// Durability levels of a WRITE.
const (
	Unstable Stable = iota
	DataSync
	FileSync
)

// ReadArgs is READ4args.
type ReadArgs struct {
	State  StateID
	Offset uint64
	Count  uint32
}

func (m *ReadArgs) code(c *coder) {
	m.State.code(c)
	u64(c, &m.Offset)
	u32(c, &m.Count)
}

// ReadHeader is how many bytes a ReadRes has before its data.
const ReadHeader = 8

// ReadRes is READ4resok.
type ReadRes struct {
	EOF  bool
	Data []byte
}

func (m *ReadRes) code(c *coder) {
	c.flag(&m.EOF)
	c.opaque(&m.Data, unbounded)
}

// WriteArgs is WRITE4args.
type WriteArgs struct {
	State  StateID
	Offset uint64
	Stable Stable
	Data   []byte
}

func (m *WriteArgs) code(c *coder) {
	m.State.code(c)
	u64(c, &m.Offset)
	enum(c, &m.Stable, Unstable, FileSync)
	c.opaque(&m.Data, unbounded)
}

// WriteRes is WRITE4resok.
type WriteRes struct {
	Count     uint32
	Committed Stable
	Verifier  uint64
}

func (m *WriteRes) code(c *coder) {
	u32(c, &m.Count)
	u32(c, &m.Committed)
	u64(c, &m.Verifier)
}

// CommitArgs is COMMIT4args.
type CommitArgs struct {
	Offset uint64
	Count  uint32
}

func (m *CommitArgs) code(c *coder) {
	u64(c, &m.Offset)
	u32(c, &m.Count)
}

// CommitRes is COMMIT4resok.
type CommitRes struct{ Verifier uint64 }

func (m *CommitRes) code(c *coder) { u64(c, &m.Verifier) }

// AllocateArgs is ALLOCATE4args.
type AllocateArgs struct {
	State  StateID
	Offset uint64
	Length uint64
}

func (m *AllocateArgs) code(c *coder) {
	m.State.code(c)
	u64(c, &m.Offset)
	u64(c, &m.Length)
}

// DeallocateArgs is DEALLOCATE4args.
type DeallocateArgs struct{ AllocateArgs }

// Content is data_content4.
type Content uint32

// The content types that SEEK can search for.
const (
	ContentData Content = iota
	ContentHole
)

// SeekArgs is SEEK4args.
type SeekArgs struct {
	State  StateID
	Offset uint64
	What   Content
}

func (m *SeekArgs) code(c *coder) {
	m.State.code(c)
	u64(c, &m.Offset)
	u32(c, &m.What)
}

// SeekRes is seek_res4.
type SeekRes struct {
	EOF    bool
	Offset uint64
}

func (m *SeekRes) code(c *coder) {
	c.flag(&m.EOF)
	u64(c, &m.Offset)
}

// CloneArgs is CLONE4args.
type CloneArgs struct {
	From       StateID
	To         StateID
	FromOffset uint64
	ToOffset   uint64
	Count      uint64 // 0: to the end of the source
}

func (m *CloneArgs) code(c *coder) {
	m.From.code(c)
	m.To.code(c)
	u64(c, &m.FromOffset)
	u64(c, &m.ToOffset)
	u64(c, &m.Count)
}

// CopyArgs is COPY4args.
type CopyArgs struct {
	CloneArgs
	Consecutive, Synchronous bool
	// Servers locates the source of an inter-server copy, and is empty for a copy within this server. A
	// netaddr4 is decoded as its universal address.
	Servers []string
}

func (m *CopyArgs) code(c *coder) {
	const name, netaddr, maxServers = 1, 3, 16
	m.CloneArgs.code(c)
	c.flag(&m.Consecutive)
	c.flag(&m.Synchronous)
	list(c, &m.Servers, maxServers, func(s *string, c *coder) {
		kind := uint32(name)
		if enum(c, &kind, name, netaddr); kind == netaddr {
			c.name(s) // the netid
		}
		c.name(s)
	})
}

// CopyRes is COPY4resok.
type CopyRes struct {
	Callback    []StateID // set for an asynchronous copy
	Count       uint64
	Committed   Stable
	Verifier    uint64
	Consecutive bool
	Synchronous bool
}

func (m *CopyRes) code(c *coder) {
	list(c, &m.Callback, 1, (*StateID).code)
	u64(c, &m.Count)
	u32(c, &m.Committed)
	u64(c, &m.Verifier)
	c.flag(&m.Consecutive)
	c.flag(&m.Synchronous)
}
