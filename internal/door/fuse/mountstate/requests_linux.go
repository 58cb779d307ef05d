package mountstate

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/transport/fuseconn"
)

const maxRequests = 1024

// Requests lists the requests that must not be executed twice, from their start until their reply. Each has the lowest
// free slot, so few slots are ever used. Safe for concurrent use.
type Requests struct {
	slots *[maxRequests]atomic.Uint64
	end   atomic.Int32 // no slot from this index on is in use
}

func (r *Requests) attach(slots *[maxRequests]atomic.Uint64) {
	r.slots = slots
	for i := range slots {
		if slots[i].Load() != 0 {
			r.end.Store(int32(i + 1))
		}
	}
}

// Find returns the slot of a request that has begun, or -1.
func (r *Requests) Find(id fuseconn.RequestID) (slot int) {
	for i := range int(r.end.Load()) {
		if r.slots[i].Load() == uint64(id) {
			return i
		}
	}
	return -1
}

// Begin gives a request a slot. It returns -1 if all are in use.
func (r *Requests) Begin(id fuseconn.RequestID) (slot int) {
	for i := range int32(maxRequests) {
		if r.slots[i].Load() != 0 || !r.slots[i].CompareAndSwap(0, uint64(id)) {
			continue
		}
		for end := r.end.Load(); end <= i && !r.end.CompareAndSwap(end, i+1); {
			end = r.end.Load()
		}
		return int(i)
	}
	return -1
}

// End frees the slot of a request, if it has one.
func (r *Requests) End(id fuseconn.RequestID) {
	if i := r.Find(id); i >= 0 {
		r.slots[i].Store(0)
	}
}

// List returns the requests that have a slot.
func (r *Requests) List() (ids []fuseconn.RequestID) {
	for i := range r.end.Load() {
		if id := r.slots[i].Load(); id != 0 {
			ids = append(ids, fuseconn.RequestID(id))
		}
	}
	return ids
}
