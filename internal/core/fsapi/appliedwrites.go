package fsapi

// AppliedWrites is a sliding window over the sequence numbers of a session's writes to one file. It records which ones
// the file contains, so that a resent write is not applied twice.
type AppliedWrites struct {
	// All writes with numbers less than Below are applied, and so is Below+i for each bit i of Bitmap.
	Below, Bitmap uint64
	// AppendSeq is the last append that may be applied, at least in part, and AppendOff its offset; 0: none.
	AppendSeq uint64
	AppendOff int64
}

// Add records a write. The client has replies to all writes before ackedBelow, so those are applied too.
func (l *AppliedWrites) Add(seq, ackedBelow uint64) {
	if ackedBelow > l.Below {
		l.Bitmap >>= ackedBelow - l.Below
		l.Below = ackedBelow
	}
	if seq >= l.Below && seq-l.Below < 64 {
		l.Bitmap |= 1 << (seq - l.Below)
	}
}

// AllBelow reports whether all applied writes have numbers less than below.
func (l *AppliedWrites) AllBelow(below uint64) bool {
	return l.Below <= below && (below-l.Below >= 64 || l.Bitmap>>(below-l.Below) == 0)
}

// Has reports whether a write is applied.
func (l *AppliedWrites) Has(seq uint64) bool {
	return seq < l.Below || seq-l.Below < 64 && l.Bitmap&(1<<(seq-l.Below)) != 0
}
