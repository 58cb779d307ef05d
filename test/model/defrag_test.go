//go:build linux

package model

// fragment overwrites a file in many small pieces, each with an fsync, as a database does.
func fragment(w *world, s step) error {
	const pieces, piece = 12, 3000
	for i := range pieces {
		p := s
		p.off, p.size, p.salt, p.how = i*(piece+i%2*100), piece, s.salt+(i+1)<<20, synced
		if err := patch(w, p); err != nil {
			return err
		}
	}
	return nil
}

// defrag has all files defragmented, which nobody may notice.
func defrag(w *world, _ step) error {
	if err := runJob(w, "defrag"); err != nil {
		return err
	}
	if err := collect(w, step{}); err != nil {
		return err
	}
	return readBack(w)
}
