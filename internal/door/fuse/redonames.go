//go:build linux

package fuse

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// loggedChange is a record of a mount's mountstate.State.Names.
type loggedChange struct {
	change
	mount *raw
}

// recoverNames repeats the logged changes that the volume of some mounts lacks, in order, if replay is set. It records the
// rest as lost. cutShort means that a process has died during this, so the counters no longer tell what is stored.
func recoverNames(ctx context.Context, mounts []*raw, replay, cutShort bool) {
	var missing []loggedChange
	ends, complete := make([]uint64, len(mounts)), true
	for i, r := range mounts {
		ends[i] = r.state.Names.Head()
		missing = append(missing, r.names.read()...)
	}
	if !cutShort {
		slices.SortFunc(missing, func(a, b loggedChange) int { return cmp.Compare(a.Order, b.Order) })
		missing, complete = findMissing(ctx, mounts, missing)
	}
	for replay && complete && !cutShort && len(missing) > 0 {
		ch := &missing[0]
		if err := ch.mount.names.repeat(ctx, &ch.change); err != nil {
			ch.mount.log.Warn("a change from before the crash cannot be made again", "dir", ch.mount.o.Dir, "name", ch.name, "err", err)
			break
		}
		missing = missing[1:]
	}
	for i, r := range mounts {
		r.names.reportLost(slices.DeleteFunc(slices.Clone(missing), func(ch loggedChange) bool { return ch.mount != r }), complete)
		r.state.Names.DropBefore(ends[i])
	}
}

func (l *nameLog) read() (all []loggedChange) {
	for rec := range l.r.state.Names.All() {
		ch := loggedChange{mount: l.r}
		text := string(rec.Bytes[copy(bytesOf(&ch.changeHead), rec.Bytes):])
		ch.name, ch.other = text[:ch.NameLen], text[ch.NameLen:]
		all = append(all, ch)
	}
	return all
}

// reportLost records the loss of changes. Unless complete is set, there may be earlier ones.
func (l *nameLog) reportLost(lost []loggedChange, complete bool) {
	r := l.r
	if len(lost) == 0 && complete {
		return
	}
	r.log.Warn("the crash may have taken back changes of names or attributes that had not been synced", "dir", r.o.Dir, "changes", len(lost))
	r.state.Unreported.Store(1)
	for i := range lost {
		r.unsynced.addLoss(lost[i].Ino, lost[i].Uid)
		if lost[i].Kind == changeRename {
			r.unsynced.addLoss(lost[i].Other, lost[i].Uid)
		}
	}
}

// storedRun is how many logged changes in a row must be stored to show that all earlier ones are. Concurrent requests may be
// logged in another order than they were made.
const storedRun = 1024

// findMissing returns those of the mounts' changes that the volume lacks. complete is false if it may also lack some that
// have given way in a log.
func findMissing(ctx context.Context, mounts []*raw, all []loggedChange) (missing []loggedChange, complete bool) {
	overrun := map[*raw]bool{} // and none of the changes that remain is known to be stored
	for _, r := range mounts {
		if r.state.Names.Overrun() != 0 {
			overrun[r] = true
		}
	}
	counters := map[fsapi.Ino]uint64{} // 0: the inode does not exist
	first, run := len(all), 0
	for first > 0 && (run < storedRun || len(overrun) > 0) {
		first--
		ch := &all[first]
		if _, known := counters[ch.Ino]; !known {
			a, _ := ch.mount.o.Restart.Backend.Getattr(ctx, ch.Ino) // after an error the change is not made again
			counters[ch.Ino] = a.Change
		}
		if now := counters[ch.Ino]; now > ch.Before {
			run++
			delete(overrun, ch.mount)
		} else if now != 0 {
			run = 0
		}
	}
	unmade := map[fsapi.Ino]bool{}
	return slices.DeleteFunc(all[first:], func(ch loggedChange) bool {
		now := counters[ch.Ino]
		lacks := now != 0 && now <= ch.Before || unmade[ch.Ino]
		if lacks && ch.Kind == changeMake {
			unmade[ch.Other] = true
		}
		return !lacks
	}), len(overrun) == 0
}

// repeat makes a logged change again, and logs it anew.
func (l *nameLog) repeat(ctx context.Context, ch *change) error {
	r := l.r
	c := *r.withRequest(r.creds.of(&fuse.InHeader{Caller: fuse.Caller{Owner: fuse.Owner{Uid: ch.Uid, Gid: ch.Gid}}}), ch.Request, r.state.Requests.Find(ch.Request))
	if c.Call.Preset.At = time.Unix(0, ch.At); ch.Kind == changeMake {
		c.Call.Preset.Ino = ch.Other
	}
	ch.Before = l.counter(ctx, ch.Ino)
	_, err := ch.apply(ctx, r.fs, &c)
	if err == nil {
		l.append(ch)
	} else if ch.Kind == changeMake && errors.Is(err, fsapi.Exist) { // CREATE may have opened another door's file
		if a, _ := r.fs.Lookup(ctx, &c, ch.Ino, ch.name); a.Ino == ch.Other {
			return nil
		}
	}
	return err
}
