package kv

// GroupLen is how many leading bytes the keys of one group share. A shorter key is in no group.
const GroupLen = 13

// Mark is a point in the history of one engine. The zero Mark is none.
type Mark struct {
	e   *engine
	seq Seq
}

// Marker is a Reader with which what was read may be kept for later views. Only the views of
// the engine that commits have marks: those of a Follower and of an Update have none.
type Marker interface {
	// Mark is to be kept with what is read from this view. False: there is none.
	Mark() (Mark, bool)
	// Unchanged reports whether this view certainly shows the same of a group of keys as the view that
	// gave a mark. key is any key of the group. False may be without a reason.
	Unchanged(key []byte, since Mark) bool
}

var _ Marker = (*view)(nil)

// Mark implements Marker.
func (v *view) Mark() (Mark, bool) {
	if !v.marks || v.open() != nil { // a read reports the error
		return Mark{}, false
	}
	return Mark{v.e, v.held}, true
}

// Unchanged implements Marker. Both views are pinned by now, and a batch stamps its groups before
// it can be in a view. So if neither lacks the batches up to the mark, the stamp covers all that differs.
func (v *view) Unchanged(key []byte, since Mark) bool {
	now, ok := v.Mark()
	return ok && since.e == now.e && since.seq <= now.seq && len(key) >= GroupLen && v.e.stamps.group(key).Load() <= uint64(since.seq)
}
