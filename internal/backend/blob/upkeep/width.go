package upkeep

// In a cluster the nodes move the bytes (blob.Crew), so upkeep works on more segments at a time the more nodes and
// drives there are. The store bounds what one drive, one node and the leader itself do of that.
const (
	widthOfNode  = 6    // segments for each node: some run, and some wait so that it never idles
	widthOfDrive = 2    // and for each drive
	maxWidth     = 2048 // bounds goroutines, and the records of a page
	// pacedShare is the bytes a second that one segment at a time is taken to move. Jobs that keep to a rate are no
	// wider than they need to reach it: their first segments pass before any waits.
	pacedShare = 8 << 20
	// pagesOfWidth is how many times its width a page is: at its end, nodes idle until the last is through.
	pagesOfWidth = 4
)

// extraWidth is on how many more segments at a time the nodes let upkeep work; 0 without a cluster.
func (u *means) extraWidth(paced bool) int {
	nodes, _ := u.o.Store.Tasks()
	if nodes == 0 {
		return 0
	}
	n := min(nodes*widthOfNode+len(u.o.Drives.All())*widthOfDrive, maxWidth)
	if rate := u.pace.get(); paced && rate >= 0 {
		return int(min(int64(n), rate/pacedShare))
	}
	return n
}

// queueWidth is how many pending entries may be under way. It grows only as far as nodes take the work: uploads
// to a bucket, which are the leader's, must not line up in front of everything else that it copies.
func (u *means) queueWidth() int {
	_, tasks := u.o.Store.Tasks()
	if tasks == 0 {
		return u.o.Copiers
	}
	return u.o.Copiers + min(tasks, u.extraWidth(false))
}
