package rest

import (
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// maxUnfinishedPuts bounds unfinishedPuts. Beyond it, an arbitrary entry is forgotten.
const maxUnfinishedPuts = 4096

// unfinishedPuts records the PUTs that began to replace a whole file and have not succeeded.
//
// An interrupted PUT stores nothing, so a client that resumes it with Content-Range would join the start of the old
// content to the end of the new. Its request looks like a deliberate write of a range, and only the earlier PUT tells
// them apart. The record is in memory, so it does not cover a client that resumes after a restart or at another node.
//
// The zero value is ready, and safe for concurrent use.
type unfinishedPuts struct {
	mu   sync.Mutex
	puts map[replacement]bool
}

// replacement identifies a PUT by the version of the file that it replaces, and by its length.
type replacement struct {
	etag   string
	btime  int64 // distinguishes equal inode numbers in different volumes
	length int64 // of the new content; -1: unknown
}

func replacementOf(old *fsapi.Attr, length int64) replacement {
	return replacement{httpdoor.ETag(old), old.Btime.UnixNano(), length}
}

// begin records u if it replaces a whole file. Call it before reading the body, because the client may resume before
// the server notices the interruption. Call succeeded once the file is replaced.
func (p *unfinishedPuts) begin(u *upload) (succeeded func()) {
	if !u.replaces || u.part != nil {
		return func() {}
	}
	key := replacementOf(&u.old, u.r.ContentLength)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.puts == nil {
		p.puts = map[replacement]bool{}
	}
	for other := range p.puts {
		if len(p.puts) < maxUnfinishedPuts {
			break
		}
		delete(p.puts, other)
	}
	p.puts[key] = true
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.puts, key)
	}
}

// refuseResume returns fsapi.Conflict if the partial upload u continues an unfinished PUT.
func (p *unfinishedPuts) refuseResume(u *upload) error {
	if !u.replaces || u.part.first == 0 || u.part.fileSize < 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.puts[replacementOf(&u.old, u.part.fileSize)] && !p.puts[replacementOf(&u.old, -1)] {
		return nil
	}
	return fsapi.Errorf(fsapi.Conflict, "the unfinished upload to %s has stored nothing, so resuming it would mix old and new content: "+
		"send the whole file again. To write into the old content, use PATCH", u.path)
}
