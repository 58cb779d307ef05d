package follower

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// laterChanges collects the changes committed after the leader computed State.Dirty. Their files may have become
// dirty since, and must be read at the leader: the stored state of a dirty file may be one that no client could
// have seen, such as half of a write or a new name with the old content. Safe for concurrent use.
type laterChanges struct {
	mu   sync.Mutex
	tail kv.Tail
	seq  kv.Seq         // of the last batch from tail; guarded by mu
	list []fsapi.Change // guarded by mu
}

// changedFiles returns at least the files of a volume that have changed between Dirty and the applied batch seq. ok is
// false if any file may be affected.
func (s *State) changedFiles(ctx context.Context, volume fsapi.VolumeID, seq kv.Seq) (files map[fsapi.Ino]bool, ok bool) {
	l := &s.later
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.seq < seq && s.Before < seq {
		b, err := l.tail.Next(ctx)
		if err != nil {
			return nil, false
		}
		if b.Seq > s.Before {
			changes, err := meta.Changes(b)
			if err != nil {
				l.tail.Close() // no other request may skip the batch
				return nil, false
			}
			l.list = append(l.list, changes...)
		}
		l.seq = b.Seq
	}
	files = map[fsapi.Ino]bool{}
	for i := range l.list {
		switch c := &l.list[i]; {
		case c.Volume != volume:
		case c.Type != fsapi.TypeDirectory:
			files[c.Ino] = true
		case c.Kind == fsapi.ChangeRename || c.Kind == fsapi.ChangeAttr: // it may reveal files that were written just before
			return nil, false
		}
	}
	return files, true
}
