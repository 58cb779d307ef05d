package agent

import (
	"path/filepath"
	"sync"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// leaderCopies stores this node's copies of the leader's audit log and state files. They are written to the paths
// that this node's own server uses, so that it continues them after a failover. Safe for concurrent use.
type leaderCopies struct {
	mu   sync.Mutex // held while a file is written
	term uint64     // the highest term of any state file received; guarded by mu
}

func (k *leaderCopies) answer(l *Agent, c *rpc.Call) (rpc.Reply, error) {
	if c.Op == peer.OpAuditSearch {
		return peer.Answer(c, func(q *audit.Query) ([]audit.Event, error) { return audit.Search(l.FS, l.Dir.Audit(), *q) })
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if l.proxy.Leads() {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Fenced, "node %s is the leader now", l.member.Name())
	}
	if c.Op == peer.OpAuditAppend {
		return rpc.Reply{}, audit.AppendCopy(audit.Options{FS: l.FS, Path: l.Dir.Audit(), Log: l.Log}, c.Head)
	}
	f, err := peer.DecodeRequest[peer.StateFile](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	if k.term = max(k.term, f.Term); f.Term < k.term {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Fenced, "term %d has ended", f.Term)
	}
	for _, path := range l.Dir.StateFiles() {
		if filepath.Base(path) == f.Name {
			err = fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(l.FS, path, f.Content, 0o600), "write "+path)
		}
	}
	return peer.EncodeReply(struct{}{}, err) // an unknown file, from a later release, is ignored
}
