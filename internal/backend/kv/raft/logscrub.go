package raft

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// A damaged log file would stop the next start. A running node needs no other voter to repair that: its state is in memory, and
// the applied entries are in its tables. So the logCompactor flushes those, and truncates the log until the file is gone.

// logRepairTimeouts is how long a scrub waits for that, in election timeouts. A checkpoint holds the log until it expires.
const logRepairTimeouts = 2 * checkpointIdleTimeouts

// scrubLog reads the log from the device (D35). It returns fsapi.Corrupt if a damaged file is still needed after a while.
func (n *Node) scrubLog(ctx context.Context) error {
	damage := n.log.verify(ctx)
	if !errors.Is(damage, fsapi.Corrupt) {
		return damage
	}
	chans.Wake(n.compactor.wake)
	for range logRepairTimeouts {
		if clock.Sleep(ctx, n.opts.Clock, n.opts.electionTimeout()) != nil || n.ctx.Err() != nil {
			break
		}
		if !n.log.hasDamage() && !n.log.damagedOnDisk.Load() {
			n.opts.Log.Warn("metadata: a file of the Raft log was damaged and has been replaced; nothing is lost", "damage", damage)
			return nil
		}
	}
	return damage
}

// verify marks the files that a start could not replay, and returns fsapi.Corrupt if there is one.
func (l *raftLog) verify(ctx context.Context) (damage error) {
	for _, f := range l.currentFiles() {
		if ctx.Err() != nil {
			return fsapi.Errorf(fsapi.Interrupted, "kv: scrub %s: %w", l.dir, context.Cause(ctx))
		}
		switch err := l.verifyFile(f); {
		case err == nil, !slices.Contains(l.currentFiles(), f):
		case fsapi.IsDamage(err):
			f.damaged.Store(true)
			damage = fsapi.Errorf(fsapi.Corrupt, "kv: %s is damaged: %v", l.filePath(f.number), err)
		default:
			return diskError(err, "scrub "+l.filePath(f.number))
		}
	}
	return damage
}

func (l *raftLog) verifyFile(f *logFile) error {
	data := make([]byte, f.durable.Load())
	device, err := l.fs.OpenFile(l.filePath(f.number), os.O_RDONLY|osfs.NoCache, 0)
	if err != nil {
		return err
	}
	defer device.Close()
	if _, err := device.ReadAt(data, 0); err != nil && !errors.Is(err, io.EOF) { // missing bytes fail a checksum
		return err
	}
	if _, err := decodeHeader(data); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "%v", err)
	}
	for off := headerLen; off < len(data); {
		body, ok := cutFrame(data[off:], int64(off))
		if !ok {
			return fsapi.Errorf(fsapi.Corrupt, "no valid frame at byte %d", off)
		}
		off += frameHeader + len(body)
	}
	return nil
}

func (l *raftLog) currentFiles() []*logFile {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.files)
}

func (l *raftLog) hasDamage() bool {
	return slices.ContainsFunc(l.currentFiles(), func(f *logFile) bool { return f.damaged.Load() })
}
