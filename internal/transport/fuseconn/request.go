package fuseconn

import (
	"bytes"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// request holds a decoded FUSE request and its reply. Each worker reuses one, so nothing may refer to it after the
// reply is sent.
type request struct {
	// in is the header and the struct of the operation. It ends with zeros where the kernel's struct is shorter.
	in [maxIn / 8]uint64
	// out is the header and the struct of the reply.
	out [(outHeaderSize + maxOut) / 8]uint64
	// data follows the struct: names, or bytes to write.
	data []byte
	// dataCopy backs data after detachData.
	dataCopy [1 << 10]byte
	// replySpace is available for variable-length reply data, and payload is the part in use.
	replySpace, payload []byte
	// cancel is closed when the caller got a signal.
	cancel <-chan struct{}
}

// Sizes in bytes of the headers and of the largest structs.
const (
	inHeaderSize  = int(unsafe.Sizeof(fuse.InHeader{}))
	outHeaderSize = int(unsafe.Sizeof(fuse.OutHeader{}))
	maxIn         = int(unsafe.Sizeof(fuse.SetAttrIn{}))
	maxOut        = int(unsafe.Sizeof(fuse.StatxOut{}))
)

func (r *request) header() *fuse.InHeader { return in[fuse.InHeader](r) }

// in is a request's struct, which begins with the header.
func in[T any](r *request) *T { return (*T)(unsafe.Pointer(&r.in)) }

// out returns the struct of the reply.
func out[T any](r *request) *T { return (*T)(unsafe.Pointer(&r.out[outHeaderSize/8])) }

// sizeOf is how many bytes a struct has.
func sizeOf[T any]() int {
	var v T
	return int(unsafe.Sizeof(v))
}

// rejectInvalid builds an EIO reply to a malformed request, and returns its size.
func (r *request) rejectInvalid() int {
	r.payload = nil
	return r.setReplyHeader(outHeaderSize, fuse.EIO)
}

// setReplyHeader fills in the reply header and returns n, the size of header and struct. It returns 0 for a request
// without an id, which gets no reply.
func (r *request) setReplyHeader(n int, st fuse.Status) int {
	id := r.header().Unique
	if id == 0 {
		return 0
	}
	*(*fuse.OutHeader)(r.outPointer()) = fuse.OutHeader{Length: uint32(n + len(r.payload)), Status: -int32(st), Unique: id}
	return n
}

func (r *request) replyStatus() fuse.Status {
	return fuse.Status(-(*fuse.OutHeader)(r.outPointer()).Status)
}

func (r *request) outPointer() unsafe.Pointer { return unsafe.Pointer(&r.out) }

func (r *request) inBytes() []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&r.in)), maxIn)
}

func (r *request) outBytes() []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&r.out)), outHeaderSize+maxOut)
}

// load copies the fixed part of a request, and refers to the data after it.
func (r *request) load(fixed, data []byte) {
	b := r.inBytes()
	clear(b[copy(b, fixed):])
	r.data, r.payload = data, nil
}

// trimExtensions removes trailing extensions (struct fuse_ext_header) from the data. It returns false if their length
// is invalid.
func (r *request) trimExtensions() bool {
	n := int(r.header().TotalExtlen) * 8
	if n > len(r.data) {
		return false
	}
	r.data = r.data[:len(r.data)-n]
	return true
}

// detachData copies the data out of the request buffer, so that the buffer can be reused. It returns false if the data
// is too long, as some symlink targets are.
func (r *request) detachData() bool {
	if len(r.data) > len(r.dataCopy) {
		return false
	}
	r.data = r.dataCopy[:copy(r.dataCopy[:], r.data)]
	return true
}

// name is the first name in the data.
func (r *request) name() string {
	b, _, _ := bytes.Cut(r.data, nul)
	return string(b)
}

// names returns the first two names in the data, and whether both exist.
func (r *request) names() (first, second string, ok bool) {
	a, rest, ok := bytes.Cut(r.data, nul)
	b, _, also := bytes.Cut(rest, nul)
	return string(a), string(b), ok && also
}

// nul ends a name.
var nul = []byte{0}

// setPayload makes b the reply data, copying it to replySpace unless it is already there.
func (r *request) setPayload(b []byte) fuse.Status {
	switch {
	case len(b) > len(r.replySpace):
		return fuse.EIO
	case len(b) > 0 && &b[0] != &r.replySpace[0]:
		copy(r.replySpace, b)
	}
	r.payload = r.replySpace[:len(b)]
	return fuse.OK
}

// replyBuffer returns the first n bytes of replySpace, or nil if it is too small.
func (r *request) replyBuffer(n uint32) []byte {
	if uint64(n) > uint64(len(r.replySpace)) {
		return nil
	}
	return r.replySpace[:n:n]
}
