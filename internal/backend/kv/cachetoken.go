package kv

// GroupPrefixLen is the length in bytes of the prefix that defines a key group, the unit in which cached reads are
// validated. A shorter key is in no group.
const GroupPrefixLen = 13

// CacheToken identifies the point in one engine's history at which a value was read. The zero value is invalid.
type CacheToken struct {
	e   *engine
	seq Seq
}

// CacheValidator is a Reader whose results can be cached and revalidated in later views. Only a View of a writable
// engine provides tokens; a Follower or an Update does not.
type CacheValidator interface {
	// CacheToken returns the token to store with values read from this view, or false if it has none.
	CacheToken() (CacheToken, bool)
	// Unchanged reports whether key's group certainly has the same content in this view as in the view that returned
	// since. It may return false spuriously.
	Unchanged(key []byte, since CacheToken) bool
	// LastWrite returns an upper bound of the batch that wrote key's value in this view, or false if the view has no token.
	LastWrite(key []byte) (Seq, bool)
}

var _ CacheValidator = (*view)(nil)

// CacheToken implements CacheValidator.
func (v *view) CacheToken() (CacheToken, bool) {
	if !v.issuesTokens || v.open() != nil { // a read reports the error
		return CacheToken{}, false
	}
	return CacheToken{v.e, v.minSeq}, true
}

// Unchanged implements CacheValidator. Both snapshots are open by now and contain all batches up to since. A batch updates its
// groups' versions before it becomes visible, so the version covers every difference between them.
func (v *view) Unchanged(key []byte, since CacheToken) bool {
	now, ok := v.CacheToken()
	return ok && since.e == now.e && since.seq <= now.seq && len(key) >= GroupPrefixLen && v.e.versions.groupSlot(key).Load() <= uint64(since.seq)
}

// LastWrite implements CacheValidator. The snapshot is opened first, so the version table has all of its batches.
func (v *view) LastWrite(key []byte) (Seq, bool) {
	if _, ok := v.CacheToken(); !ok {
		return 0, false
	}
	return max(Seq(v.e.versions.slot(v.e.versions.hash(key)).Load()), v.e.openSeq), true
}
