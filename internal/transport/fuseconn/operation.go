package fuseconn

import (
	"encoding/binary"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// The operations of enum fuse_opcode in linux/fuse.h.
const (
	opUnknown       = 0 // none of them
	opLookup        = 1
	opForget        = 2
	opGetattr       = 3
	opSetattr       = 4
	opReadlink      = 5
	opSymlink       = 6
	opMknod         = 8
	opMkdir         = 9
	opUnlink        = 10
	opRmdir         = 11
	opRename        = 12
	opLink          = 13
	opOpen          = 14
	opRead          = 15
	opWrite         = 16
	opStatfs        = 17
	opRelease       = 18
	opFsync         = 20
	opSetxattr      = 21
	opGetxattr      = 22
	opListxattr     = 23
	opRemovexattr   = 24
	opFlush         = 25
	opInit          = 26
	opOpendir       = 27
	opReaddir       = 28
	opReleasedir    = 29
	opFsyncdir      = 30
	opGetlk         = 31
	opSetlk         = 32
	opSetlkw        = 33
	opAccess        = 34
	opCreate        = 35
	opInterrupt     = 36
	opDestroy       = 38
	opIoctl         = 39
	opBatchForget   = 42
	opFallocate     = 43
	opReaddirplus   = 44
	opRename2       = 45
	opLseek         = 46
	opCopyFileRange = 47
	opSyncfs        = 50
	opTmpfile       = 51
	opStatx         = 52
	opEnd           = 53
)

// bufferUse says why an operation must keep its request buffer while it runs.
type bufferUse uint8

const (
	requestData bufferUse = 1 << iota
	replyData
)

// operation describes how to decode and serve one opcode.
type operation struct {
	name    string
	inSize  int // bytes of its struct with the header
	outSize int // bytes of the reply's struct
	uses    bufferUse
	// serve handles the request. If it is nil, the reply is fuse.ENOSYS.
	serve func(fs fuse.RawFileSystem, r *request) fuse.Status
}

// slowTransfer is the size in bytes from which a read or write is expected to be slow.
const slowTransfer = 64 << 10

// isSlow reports whether a request usually takes longer than it takes to start a goroutine for others.
func (op *operation) isSlow(r *request) bool {
	switch r.header().Opcode {
	case opFsync, opFsyncdir, opSyncfs, opFallocate, opCopyFileRange:
		return true
	case opRead:
		return in[fuse.ReadIn](r).Size >= slowTransfer
	}
	return len(r.data) >= slowTransfer
}

// operations is the dispatch table, indexed by opcode. Missing opcodes get fuse.ENOSYS.
var operations = [opEnd]operation{
	opUnknown: {name: "unknown", inSize: inHeaderSize},
	opLookup: {name: "LOOKUP", inSize: inHeaderSize, outSize: sizeOf[fuse.EntryOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Lookup(r.cancel, r.header(), r.name(), out[fuse.EntryOut](r))
	}},
	opGetattr: {name: "GETATTR", inSize: sizeOf[fuse.GetAttrIn](), outSize: sizeOf[fuse.AttrOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.GetAttr(r.cancel, in[fuse.GetAttrIn](r), out[fuse.AttrOut](r))
	}},
	opStatx: {name: "STATX", inSize: sizeOf[fuse.StatxIn](), outSize: sizeOf[fuse.StatxOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Statx(r.cancel, in[fuse.StatxIn](r), out[fuse.StatxOut](r))
	}},
	opSetattr: {name: "SETATTR", inSize: sizeOf[fuse.SetAttrIn](), outSize: sizeOf[fuse.AttrOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.SetAttr(r.cancel, in[fuse.SetAttrIn](r), out[fuse.AttrOut](r))
	}},
	opAccess: {name: "ACCESS", inSize: sizeOf[fuse.AccessIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Access(r.cancel, in[fuse.AccessIn](r))
	}},
	opStatfs: {name: "STATFS", inSize: inHeaderSize, outSize: sizeOf[fuse.StatfsOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.StatFs(r.cancel, r.header(), out[fuse.StatfsOut](r))
	}},

	opReadlink: {name: "READLINK", inSize: inHeaderSize, uses: replyData, serve: readlink},
	opSymlink:  {name: "SYMLINK", inSize: inHeaderSize, outSize: sizeOf[fuse.EntryOut](), serve: symlink},
	opMknod: {name: "MKNOD", inSize: sizeOf[fuse.MknodIn](), outSize: sizeOf[fuse.EntryOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Mknod(r.cancel, in[fuse.MknodIn](r), r.name(), out[fuse.EntryOut](r))
	}},
	opMkdir: {name: "MKDIR", inSize: sizeOf[fuse.MkdirIn](), outSize: sizeOf[fuse.EntryOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Mkdir(r.cancel, in[fuse.MkdirIn](r), r.name(), out[fuse.EntryOut](r))
	}},
	opLink: {name: "LINK", inSize: sizeOf[fuse.LinkIn](), outSize: sizeOf[fuse.EntryOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Link(r.cancel, in[fuse.LinkIn](r), r.name(), out[fuse.EntryOut](r))
	}},
	opUnlink: {name: "UNLINK", inSize: inHeaderSize, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Unlink(r.cancel, r.header(), r.name())
	}},
	opRmdir: {name: "RMDIR", inSize: inHeaderSize, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Rmdir(r.cancel, r.header(), r.name())
	}},
	opRename:  {name: "RENAME", inSize: inHeaderSize + 8, serve: rename}, // without flags
	opRename2: {name: "RENAME2", inSize: sizeOf[fuse.RenameIn](), serve: rename},

	opCreate: {name: "CREATE", inSize: sizeOf[fuse.CreateIn](), outSize: sizeOf[fuse.CreateOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Create(r.cancel, in[fuse.CreateIn](r), r.name(), out[fuse.CreateOut](r))
	}},
	opTmpfile: {name: "TMPFILE", inSize: sizeOf[fuse.CreateIn](), outSize: sizeOf[fuse.CreateOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Tmpfile(r.cancel, in[fuse.CreateIn](r), out[fuse.CreateOut](r))
	}},
	opOpen: {name: "OPEN", inSize: sizeOf[fuse.OpenIn](), outSize: sizeOf[fuse.OpenOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Open(r.cancel, in[fuse.OpenIn](r), out[fuse.OpenOut](r))
	}},
	opRelease: {name: "RELEASE", inSize: sizeOf[fuse.ReleaseIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		fs.Release(r.cancel, in[fuse.ReleaseIn](r))
		return fuse.OK
	}},
	opFlush: {name: "FLUSH", inSize: sizeOf[fuse.FlushIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Flush(r.cancel, in[fuse.FlushIn](r))
	}},
	opFsync: {name: "FSYNC", inSize: sizeOf[fuse.FsyncIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Fsync(r.cancel, in[fuse.FsyncIn](r))
	}},
	opRead:  {name: "READ", inSize: sizeOf[fuse.ReadIn](), uses: replyData, serve: read},
	opWrite: {name: "WRITE", inSize: sizeOf[fuse.WriteIn](), outSize: sizeOf[fuse.WriteOut](), uses: requestData, serve: write},
	opFallocate: {name: "FALLOCATE", inSize: sizeOf[fuse.FallocateIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Fallocate(r.cancel, in[fuse.FallocateIn](r))
	}},
	opLseek: {name: "LSEEK", inSize: sizeOf[fuse.LseekIn](), outSize: sizeOf[fuse.LseekOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.Lseek(r.cancel, in[fuse.LseekIn](r), out[fuse.LseekOut](r))
	}},
	opCopyFileRange: {name: "COPY_FILE_RANGE", inSize: sizeOf[fuse.CopyFileRangeIn](), outSize: sizeOf[fuse.WriteOut](), serve: copyFileRange},
	opIoctl:         {name: "IOCTL", inSize: sizeOf[fuse.IoctlIn](), outSize: sizeOf[fuse.IoctlOut](), uses: requestData | replyData, serve: ioctl},

	opOpendir: {name: "OPENDIR", inSize: sizeOf[fuse.OpenIn](), outSize: sizeOf[fuse.OpenOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.OpenDir(r.cancel, in[fuse.OpenIn](r), out[fuse.OpenOut](r))
	}},
	opReaddir: {name: "READDIR", inSize: sizeOf[fuse.ReadIn](), uses: replyData, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return readdir(r, fs.ReadDir)
	}},
	opReaddirplus: {name: "READDIRPLUS", inSize: sizeOf[fuse.ReadIn](), uses: replyData, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return readdir(r, fs.ReadDirPlus)
	}},
	opReleasedir: {name: "RELEASEDIR", inSize: sizeOf[fuse.ReleaseIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		fs.ReleaseDir(in[fuse.ReleaseIn](r))
		return fuse.OK
	}},
	opFsyncdir: {name: "FSYNCDIR", inSize: sizeOf[fuse.FsyncIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.FsyncDir(r.cancel, in[fuse.FsyncIn](r))
	}},
	opSyncfs: {name: "SYNCFS", inSize: inHeaderSize + 8, serve: syncfs},

	opGetxattr: {name: "GETXATTR", inSize: getxattrIn, uses: replyData, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		name := r.name()
		return replyXattr(r, func(dest []byte) (uint32, fuse.Status) { return fs.GetXAttr(r.cancel, r.header(), name, dest) })
	}},
	opListxattr: {name: "LISTXATTR", inSize: getxattrIn, uses: replyData, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return replyXattr(r, func(dest []byte) (uint32, fuse.Status) { return fs.ListXAttr(r.cancel, r.header(), dest) })
	}},
	opSetxattr: {name: "SETXATTR", inSize: sizeOf[fuse.SetXAttrIn](), uses: requestData, serve: setxattr},
	opRemovexattr: {name: "REMOVEXATTR", inSize: inHeaderSize, serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.RemoveXAttr(r.cancel, r.header(), r.name())
	}},

	opGetlk: {name: "GETLK", inSize: sizeOf[fuse.LkIn](), outSize: sizeOf[fuse.LkOut](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.GetLk(r.cancel, in[fuse.LkIn](r), out[fuse.LkOut](r))
	}},
	opSetlk: {name: "SETLK", inSize: sizeOf[fuse.LkIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.SetLk(r.cancel, in[fuse.LkIn](r))
	}},
	opSetlkw: {name: "SETLKW", inSize: sizeOf[fuse.LkIn](), serve: func(fs fuse.RawFileSystem, r *request) fuse.Status {
		return fs.SetLkw(r.cancel, in[fuse.LkIn](r))
	}},

	opForget:      {name: "FORGET", inSize: sizeOf[fuse.ForgetIn](), serve: forget},
	opBatchForget: {name: "BATCH_FORGET", inSize: inHeaderSize + 8, uses: requestData, serve: batchForget},
	opDestroy:     {name: "DESTROY", inSize: inHeaderSize, serve: func(fuse.RawFileSystem, *request) fuse.Status { return fuse.OK }},
	opInterrupt:   {name: "INTERRUPT", inSize: sizeOf[fuse.InterruptIn]()}, // see interruptTable
	opInit:        {name: "INIT", inSize: sizeOf[fuse.InitIn]()},           // see handshake
}

func needsNoReply(op uint32) bool { return op == opForget || op == opBatchForget || op == opInterrupt }

// Syncer is a fuse.RawFileSystem that also serves FUSE_SYNCFS, which go-fuse lacks.
type Syncer interface {
	// SyncFs serves sync(2) and syncfs(2).
	SyncFs(cancel <-chan struct{}, h *fuse.InHeader) fuse.Status
}

func syncfs(fs fuse.RawFileSystem, r *request) fuse.Status {
	if s, ok := fs.(Syncer); ok {
		return s.SyncFs(r.cancel, r.header())
	}
	return fuse.ENOSYS
}

func readlink(fs fuse.RawFileSystem, r *request) fuse.Status {
	target, st := fs.Readlink(r.cancel, r.header())
	if !st.Ok() {
		return st
	}
	return r.setPayload(target)
}

func symlink(fs fuse.RawFileSystem, r *request) fuse.Status {
	name, target, ok := r.names()
	if !ok {
		return fuse.EIO
	}
	return fs.Symlink(r.cancel, r.header(), target, name, out[fuse.EntryOut](r))
}

func rename(fs fuse.RawFileSystem, r *request) fuse.Status {
	from, to, ok := r.names()
	if !ok {
		return fuse.EIO
	}
	return fs.Rename(r.cancel, in[fuse.RenameIn](r), from, to)
}

func read(fs fuse.RawFileSystem, r *request) fuse.Status {
	q := in[fuse.ReadIn](r)
	buf := r.replyBuffer(q.Size)
	if buf == nil {
		return fuse.EIO
	}
	res, st := fs.Read(r.cancel, q, buf)
	if res == nil {
		return st
	}
	defer res.Done()
	if !st.Ok() {
		return st
	}
	b, st := res.Bytes(buf)
	if !st.Ok() {
		return st
	}
	return r.setPayload(b)
}

func write(fs fuse.RawFileSystem, r *request) (st fuse.Status) {
	out[fuse.WriteOut](r).Size, st = fs.Write(r.cancel, in[fuse.WriteIn](r), r.data)
	return st
}

func copyFileRange(fs fuse.RawFileSystem, r *request) (st fuse.Status) {
	out[fuse.WriteOut](r).Size, st = fs.CopyFileRange(r.cancel, in[fuse.CopyFileRangeIn](r))
	return st
}

func ioctl(fs fuse.RawFileSystem, r *request) fuse.Status {
	q := in[fuse.IoctlIn](r)
	if uint64(q.OutSize) > uint64(len(r.replySpace)) {
		return fuse.EIO
	}
	reply := make([]byte, q.OutSize) // the data may lie where the answer goes
	if st := fs.Ioctl(r.cancel, q, r.data, out[fuse.IoctlOut](r), reply); !st.Ok() {
		return st
	}
	return r.setPayload(reply)
}

// readdir replies with as many directory entries as fit.
func readdir(r *request, from func(<-chan struct{}, *fuse.ReadIn, *fuse.DirEntryList) fuse.Status) fuse.Status {
	q := in[fuse.ReadIn](r)
	buf := r.replyBuffer(q.Size)
	if buf == nil {
		return fuse.EIO
	}
	l := fuse.NewDirEntryList(buf, q.Offset)
	if st := from(r.cancel, q, l); !st.Ok() {
		return st
	}
	return r.setPayload(l.Bytes())
}

// getxattrIn is the size of struct fuse_getxattr_in with the header. It has the size of the caller's buffer.
const getxattrIn = inHeaderSize + 8

// replyXattr replies with the bytes from get, or with only their size if the caller passed no buffer.
func replyXattr(r *request, get func(dest []byte) (uint32, fuse.Status)) fuse.Status {
	size := binary.NativeEndian.Uint32(r.inBytes()[inHeaderSize:])
	if size == 0 {
		n, st := get(nil)
		if !st.Ok() && st != fuse.ERANGE {
			return st
		}
		var sized [8]byte
		binary.NativeEndian.PutUint32(sized[:], n)
		return r.setPayload(sized[:])
	}
	buf := r.replyBuffer(size)
	if buf == nil {
		return fuse.EIO
	}
	n, st := get(buf)
	if !st.Ok() {
		return st
	}
	return r.setPayload(buf[:n])
}

func setxattr(fs fuse.RawFileSystem, r *request) fuse.Status {
	name := r.name()
	if len(name) >= len(r.data) {
		return fuse.EINVAL
	}
	return fs.SetXAttr(r.cancel, in[fuse.SetXAttrIn](r), name, r.data[len(name)+1:])
}

func forget(fs fuse.RawFileSystem, r *request) fuse.Status {
	fs.Forget(r.header().NodeId, in[fuse.ForgetIn](r).Nlookup)
	return fuse.OK
}

// batchForget reads the pairs of an inode and a count that follow struct fuse_batch_forget_in.
func batchForget(fs fuse.RawFileSystem, r *request) fuse.Status {
	n := binary.NativeEndian.Uint32(r.inBytes()[inHeaderSize:])
	for b := r.data; n > 0 && len(b) >= 16; n, b = n-1, b[16:] {
		fs.Forget(binary.NativeEndian.Uint64(b), binary.NativeEndian.Uint64(b[8:]))
	}
	return fuse.OK
}
