package upkeep

// In a cluster the nodes copy the data, so upkeep's width (the number of segments in flight) grows with the number of
// nodes and drives. blob.Store limits the load on each drive, each node and the leader.
const (
	widthPerNode  = 6 // includes queued segments, so that a node never idles
	widthPerDrive = 2
	maxWidth      = 2048 // bounds goroutines, and the records of a page
	// ratePerSegment is the assumed bytes per second of one segment in flight. Rate-limited jobs are no wider than
	// their rate needs, because their first segments are not throttled.
	ratePerSegment = 8 << 20
	// pageWidthFactor is the page size as a multiple of the width. Nodes idle at the end of each page.
	pageWidthFactor = 4
)

// extraWidth returns the additional concurrency that cluster nodes provide, or 0 without a cluster.
func (ss *sharedState) extraWidth(rateLimited bool) int {
	nodes, _ := ss.o.Store.TaskCounts()
	if nodes == 0 {
		return 0
	}
	n := min(nodes*widthPerNode+len(ss.o.Drives.All())*widthPerDrive, maxWidth)
	if rate := ss.limiter.Rate(); rateLimited && rate >= 0 {
		return int(min(int64(n), rate/ratePerSegment))
	}
	return n
}

// queueWidth returns the limit of pending entries in flight in one lane. It grows only as nodes accept work, so that
// bucket uploads, which the leader does itself, cannot queue up ahead of its other copies.
func (ss *sharedState) queueWidth() int {
	_, tasks := ss.o.Store.TaskCounts()
	if tasks == 0 {
		return ss.o.Copiers
	}
	return ss.o.Copiers + min(tasks, ss.extraWidth(false))
}
