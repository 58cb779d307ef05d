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
func (w *AppliedWrites) Add(seq, ackedBelow uint64) {
	if ackedBelow > w.Below {
		w.Bitmap >>= ackedBelow - w.Below
		w.Below = ackedBelow
	}
	if seq >= w.Below && seq-w.Below < 64 {
		w.Bitmap |= 1 << (seq - w.Below)
	}
}

// AllBelow reports whether all applied writes have numbers less than below.
func (w *AppliedWrites) AllBelow(below uint64) bool {
	return w.Below <= below && (below-w.Below >= 64 || w.Bitmap>>(below-w.Below) == 0)
}

// Has reports whether a write is applied.
func (w *AppliedWrites) Has(seq uint64) bool {
	return seq < w.Below || seq-w.Below < 64 && w.Bitmap&(1<<(seq-w.Below)) != 0
}
