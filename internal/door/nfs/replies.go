package nfs

import (
	"crypto/sha256"
	"encoding/binary"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// Bounds of replies that are kept.
const (
	replyAge   = 5 * time.Minute // clients call again after a minute or so
	maxReplies = 16384
)

// callKey tells calls apart: it is a hash of all that a client sends again when it heard no
// reply. It may do so by a new connection, from another port.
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

// reply is what a call was answered, once it is.
type reply struct {
	done chan struct{} // closed when it is
	at   time.Time
	stat rpcmsg.AcceptStat
	b    []byte // the results
	void bool   // they only ask the client to call again
}

// replies are those of calls that must not happen twice. Safe for concurrent use.
type replies struct {
	mu    sync.Mutex
	of    map[callKey]*reply // guarded by mu
	order []callKey          // the oldest first; guarded by mu
}

func newReplies() *replies { return &replies{of: map[callKey]*reply{}} }

// once carries out a call, or gives the results that it had. They are kept if final says so after run.
func (rs *replies) once(key callKey, r *oncrpc.Request, run func() rpcmsg.AcceptStat, final func() bool) rpcmsg.AcceptStat {
	header := len(r.Results)

	rs.mu.Lock()
	was := rs.of[key]
	for ; was != nil; was = rs.of[key] {
		rs.mu.Unlock()
		<-was.done
		if !was.void {
			r.Results = append(r.Results, was.b...)
			return was.stat
		}
		rs.mu.Lock()
		if rs.of[key] == was {
			break
		}
	}
	now := &reply{done: make(chan struct{}), at: time.Now(), stat: rpcmsg.SystemErr}
	rs.of[key] = now
	if was == nil {
		rs.order = append(rs.order, key)
	}
	rs.forget()
	rs.mu.Unlock()

	defer close(now.done)
	now.stat = run()
	now.void = !final()
	now.b = append([]byte(nil), r.Results[header:]...)
	return now.stat
}

// forget drops what is old or too much. REQUIRES rs.mu.
func (rs *replies) forget() {
	n := 0
	for _, k := range rs.order {
		if len(rs.order)-n <= maxReplies && time.Since(rs.of[k].at) < replyAge {
			break
		}
		delete(rs.of, k)
		n++
	}
	rs.order = rs.order[n:]
}
