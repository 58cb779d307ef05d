package raft

import (
	"bytes"
	"fmt"
	"os"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// logMarker records how far the log has durably grown. Without it, a newest file that was deleted or truncated looks
// like one that a crash interrupted, and the node would vote as if it had never acknowledged those entries.
//
// It is stored in the name of an empty file, like Pebble's markers. It is a lower bound, so it needs no sync and may be
// missing. The zero value means that there is none.
type logMarker struct {
	number uint64 // of the newest file
	size   int64  // of that file in bytes, including the zero fill
}

const logMarkerFormat = "marker.%016x.%016x"

func (m logMarker) name() string { return fmt.Sprintf(logMarkerFormat, m.number, m.size) }

// findLogMarker returns the highest marker among the sorted names of a directory.
func findLogMarker(names []string) (highest logMarker) {
	for _, name := range names {
		var m logMarker
		if _, err := fmt.Sscanf(name, logMarkerFormat, &m.number, &m.size); err == nil && m.name() == name {
			highest = m
		}
	}
	return highest
}

// advance replaces m by next in dir, and returns the marker now in effect. A failure only leaves the bound lower.
func (m logMarker) advance(fsys osfs.FS, dir string, next logMarker) logMarker {
	if next == m {
		return m
	}
	name := path.Join(dir, next.name())
	if fsys.Rename(path.Join(dir, m.name()), name) == nil {
		return next
	}
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return m
	}
	_ = f.Close() // it is empty
	return next
}

// check returns fsapi.Corrupt if the log may have lost frames. Its newest valid file has that number and content, and
// its valid frames stop at end.
func (m logMarker) check(number uint64, data []byte, end int64) error {
	// If zero fill still follows the last frame, a truncation has removed nothing else.
	truncated := int64(len(data)) < m.size && !bytes.HasPrefix(data[end:], zeroFill[:frameHeader])
	if number < m.number || number == m.number && truncated {
		return fsapi.Errorf(fsapi.Corrupt, "kv: file %d of the Raft log is missing or truncated: this node may have lost votes or acknowledged entries; remove the node and join it again under a new number", m.number)
	}
	return nil
}
