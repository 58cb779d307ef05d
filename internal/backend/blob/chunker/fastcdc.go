package chunker

// The gear hash of a position depends on the 64 bytes before it only, because
// each step shifts one bit out. So positions far apart can be tested at the
// same time: two lanes of laneLen bytes keep the processor's adders busy
// where one chain of shift and add would wait for itself. The cuts are those of
// the plain loop (see scan), which finishes what the lanes found.
//
// The lanes are a memory page apart: two streams within one page are slower when the data is not in the cache.
const (
	window  = 64
	laneLen = 4096
	block   = 2 * laneLen
)

func (k *Cutter) cutCDC(data []byte) int {
	n := min(len(data), k.max)
	if n <= k.min {
		return n
	}
	normal := min(k.avg, n)
	i, fp, found := k.findCut(data, k.min, normal, 0, k.maskS)
	if !found && normal < n {
		i, _, _ = k.findCut(data, normal, n, fp, k.maskL)
	}
	return i
}

// findCut looks in [i, end) for the first position whose hash has all bits of
// mask clear. fp is the hash so far. Where there is none it returns end.
func (k *Cutter) findCut(data []byte, i, end int, fp, mask uint64) (int, uint64, bool) {
	found := false
	if i-k.min < window { // until the hash has a whole window behind it
		i, fp, found = k.scan(data, i, min(i+window, end), fp, mask)
	}
	for !found && end-i >= block {
		next, hit := k.scanTwoLanes((*[window + block]byte)(data[i-window:]), fp, mask)
		if hit {
			i, fp, found = k.scan(data, i, i+block, fp, mask)
		} else {
			i, fp = i+block, next
		}
	}
	if !found {
		i, fp, found = k.scan(data, i, end, fp, mask)
	}
	return i, fp, found
}

// scan is FastCDC's loop.
func (k *Cutter) scan(data []byte, i, end int, fp, mask uint64) (int, uint64, bool) {
	g := &k.gear
	for ; i < end; i++ {
		fp = fp<<1 + g[data[i]]
		if fp&mask == 0 {
			return i, fp, true
		}
	}
	return i, fp, false
}

// scanTwoLanes tests a block of positions. d starts window bytes before the block; fp
// is the hash there. The result is the hash at the block's end, or hit where
// some position may match.
//
// It shifts once for two bytes (Xia et al., IEEE TPDS 2020): between them it has twice
// the hash, without the top bit, so scan must confirm a hit. One array and constant
// offsets leave the loop no bounds to check.
func (k *Cutter) scanTwoLanes(d *[window + block]byte, fp, mask uint64) (last uint64, hit bool) {
	g, twice, early := &k.gear, &k.twice, mask<<1
	a, b := fp, uint64(0)
	for _, c := range d[laneLen : laneLen+window] {
		b = b<<1 + g[c]
	}
	for j := window; j <= window+laneLen-4; j += 4 {
		if a = a<<2 + twice[d[j]]; a&early == 0 {
			return 0, true
		}
		if b = b<<2 + twice[d[laneLen+j]]; b&early == 0 {
			return 0, true
		}
		if a += g[d[j+1]]; a&mask == 0 {
			return 0, true
		}
		if b += g[d[laneLen+j+1]]; b&mask == 0 {
			return 0, true
		}
		if a = a<<2 + twice[d[j+2]]; a&early == 0 {
			return 0, true
		}
		if b = b<<2 + twice[d[laneLen+j+2]]; b&early == 0 {
			return 0, true
		}
		if a += g[d[j+3]]; a&mask == 0 {
			return 0, true
		}
		if b += g[d[laneLen+j+3]]; b&mask == 0 {
			return 0, true
		}
	}
	return b, false
}
