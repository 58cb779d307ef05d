package nfs

import (
	"crypto/sha256"
	"encoding/binary"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// Limits of the duplicate request cache.
const (
	replyAge   = 5 * time.Minute // clients retransmit after about a minute
	maxReplies = 16384
)

// callKey is a hash of the parts of a call that are the same in a retransmission. It excludes the port,
// because the client may have reconnected.
type callKey [16]byte

func keyOf(r *oncrpc.Request) (k callKey) {
	h := sha256.New()
	addr := r.Client.Addr().As16()
	h.Write(addr[:])
	h.Write(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, r.XID), r.Procedure))
	h.Write(r.Cred)
	h.Write(r.Args.Rest())
	copy(k[:], h.Sum(nil))
	return k
}

// cachedReply is an entry of the replyCache. Its results are valid once done is closed.
type cachedReply struct {
	done       chan struct{}
	at         time.Time
	stat       rpcmsg.AcceptStat
	results    []byte
	retryLater bool // the status is NFS3ERR_JUKEBOX, so a retransmission must be executed
}

// replyCache is the in-memory duplicate request cache for non-idempotent calls. It is safe for concurrent
// use.
type replyCache struct {
	mu      sync.Mutex
	entries map[callKey]*cachedReply // guarded by mu
	order   []callKey                // the oldest first; guarded by mu
}

func newReplyCache() *replyCache { return &replyCache{entries: map[callKey]*cachedReply{}} }

// execOnce calls run, unless the cache has a reply for key. A duplicate of a running call waits for its
// reply. If final returns false after run, the reply is not reused, and the next duplicate runs again.
func (rs *replyCache) execOnce(key callKey, r *oncrpc.Request, run func() rpcmsg.AcceptStat, final func() bool) rpcmsg.AcceptStat {
	header := len(r.Results)

	rs.mu.Lock()
	prev := rs.entries[key]
	for ; prev != nil; prev = rs.entries[key] {
		rs.mu.Unlock()
		<-prev.done
		if !prev.retryLater {
			r.Results = append(r.Results, prev.results...)
			return prev.stat
		}
		rs.mu.Lock()
		if rs.entries[key] == prev {
			break // take over the entry, unless another duplicate has done so
		}
	}
	entry := &cachedReply{done: make(chan struct{}), at: time.Now(), stat: rpcmsg.SystemErr}
	rs.entries[key] = entry
	if prev == nil {
		rs.order = append(rs.order, key)
	}
	rs.evictLocked()
	rs.mu.Unlock()

	defer close(entry.done)
	entry.stat = run()
	entry.retryLater = !final()
	entry.results = append([]byte(nil), r.Results[header:]...)
	return entry.stat
}

// evictLocked drops the oldest entries while they exceed replyAge or maxReplies. REQUIRES rs.mu.
func (rs *replyCache) evictLocked() {
	n := 0
	for _, k := range rs.order {
		if len(rs.order)-n <= maxReplies && time.Since(rs.entries[k].at) < replyAge {
			break
		}
		delete(rs.entries, k)
		n++
	}
	rs.order = rs.order[n:]
}
