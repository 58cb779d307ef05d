package kv

// GroupLen is how many leading bytes the keys of one group share. A shorter key is in no group.
const GroupLen = 13

// Mark identifies a point in one engine's history. The zero Mark is invalid.
type Mark struct {
	e   *engine
	seq Seq
}

// Marker is a Reader whose results can be cached and revalidated in later views. Only a View of a writable engine
// provides marks; a Follower or an Update does not.
type Marker interface {
	// Mark returns the mark to cache alongside values read from this view, or false if it has none.
	Mark() (Mark, bool)
	// Unchanged reports whether key's group certainly has the same content in this view as in the view that returned
	// since. It may return false spuriously.
	Unchanged(key []byte, since Mark) bool
}

var _ Marker = (*view)(nil)

// Mark implements Marker.
func (v *view) Mark() (Mark, bool) {
	if !v.hasMarks || v.open() != nil { // a read reports the error
		return Mark{}, false
	}
	return Mark{v.e, v.minSeq}, true
}

// Unchanged implements Marker. Both snapshots are open by now and contain all batches up to since. A batch updates its
// groups' versions before it becomes visible, so the version covers every difference between them.
func (v *view) Unchanged(key []byte, since Mark) bool {
	now, ok := v.Mark()
	return ok && since.e == now.e && since.seq <= now.seq && len(key) >= GroupLen && v.e.versions.groupSlot(key).Load() <= uint64(since.seq)
}
