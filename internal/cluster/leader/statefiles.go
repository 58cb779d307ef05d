package leader

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Timing of the copies of state files.
const (
	stateFilePoll      = 500 * time.Millisecond
	stateFileGroupPoll = 5 * time.Second // in a further group, which sends no alerts
	stateFileTimeout   = 10 * time.Second
	stateFileRetry     = 10 * time.Second
	stateFileLinger    = 500 * time.Millisecond // for the last copies, which delay the next leader
)

// StateFiles copies datadir.Layout.StateFiles to each voter that may lead next. They are not in the metadata,
// because they must be written while that is full or damaged, and would keep the backups of an idle store busy.
type StateFiles struct {
	ns      *Nodes
	copiers sync.WaitGroup
}

// stateCopy records which versions of the state files a node has received.
type stateCopy struct {
	busy    sync.Mutex             // held by the goroutine that sends; it guards the rest
	started int64                  // peer.NodeStatus.Started of the process that got them
	sent    map[string]fileVersion // by path
	failed  time.Time
}

type fileVersion struct{ modified, size int64 }

// NewStateFiles returns the copier. It sends the files once more when the store closes, after the layers opened
// later have closed.
func NewStateFiles(ns *Nodes) *StateFiles {
	s := &StateFiles{ns: ns}
	ns.n.OnClose(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), stateFileLinger)
		defer cancel()
		s.sendChanged(ctx)
		s.copiers.Wait()
		return nil
	})
	return s
}

// Run keeps the copies current until ctx ends.
func (s *StateFiles) Run(ctx context.Context) error {
	pause := stateFilePoll
	if s.ns.o.Member != nil {
		pause = stateFileGroupPoll
	}
	for s.ns.o.Term != nil && clock.Sleep(ctx, clock.Aligned(clock.Real), pause) == nil {
		s.sendChanged(ctx)
	}
	s.copiers.Wait()
	return nil
}

func (s *StateFiles) sendChanged(ctx context.Context) {
	t := s.ns.o.Term
	if t == nil || t.RaftNode().Status().Leader != t.RaftID(t.Number()) {
		return
	}
	for _, p := range s.ns.Peers() {
		m := s.ns.Member(p.Number)
		_, status, _, err := p.Status()
		if err != nil || !keepsCopies(&m) {
			continue
		}
		c := &p.stateFiles
		goUnlessBusy(&s.copiers, &c.busy, func() { // a slow node delays no other
			if c.sent == nil || c.started != status.Started {
				c.started, c.sent, c.failed = status.Started, map[string]fileVersion{}, time.Time{}
			}
			if time.Since(c.failed) < stateFileRetry {
				return
			}
			if err := s.send(ctx, p, c); err != nil && ctx.Err() == nil {
				c.failed = time.Now()
				s.ns.n.Log.Debug("cannot copy a state file", "node", m.Name, "err", err)
			}
		})
	}
}

func (s *StateFiles) send(ctx context.Context, p *Peer, c *stateCopy) error {
	n := s.ns.n
	for _, path := range n.Dir.StateFiles() {
		st, err := n.FS.Stat(path)
		if err != nil { // there is none yet
			continue
		}
		v := fileVersion{st.ModTime().UnixNano(), st.Size()}
		if c.sent[path] == v {
			continue
		}
		content, err := osfs.ReadFile(n.FS, path)
		if err != nil {
			return err
		}
		call, cancel := context.WithTimeout(ctx, stateFileTimeout)
		_, err = peer.CallOver[struct{}](call, p.Link.Bulk, peer.OpStateFile, peer.StateFile{Term: s.ns.Fence(), Name: filepath.Base(path), Content: content})
		if cancel(); err != nil {
			return err
		}
		c.sent[path] = v
	}
	return nil
}
