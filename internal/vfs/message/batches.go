package message

import "github.com/strakefs/strake/internal/core/fsapi"

// OpBatches carries the first transmissions of several OpBatch calls with blind batches (vfs.OpAssume). Each keeps its
// slot and number, and is retransmitted as an OpBatch of its own, which every release knows.
const OpBatches uint16 = 94

// Limits of an OpBatches.
const (
	MaxBatches = 128
	// MaxJournaledBatchBytes limits the content that is sent to the leader, which stores it in its journal. Larger
	// content is staged on the client's node.
	MaxJournaledBatchBytes = 448 << 10
)

// Batches is the request of OpBatches. The data of the call is the content of all its batches, in order.
type Batches struct {
	List []BlindBatch
	// If StagedID is not 0, it identifies that data in the staging buffer of Node.
	Node     uint32
	StagedID uint64
}

// BlindBatch is a Batch whose first OpPut takes its content, PutBytes long, from the data of the call.
type BlindBatch struct {
	Batch
	PutBytes uint32
}

// Fields implements Message.
func (m *Batches) Fields(c *Coder) {
	list(c, &m.List, func(c *Coder, b *BlindBatch) {
		nested(c, &b.Batch)
		num(c, &b.PutBytes)
	})
	num(c, &m.Node)
	num(c, &m.StagedID)
}

// nested codes a message with its length, so that it can gain fields.
func nested(c *Coder, m Message) {
	if !c.decoding {
		b := Marshal(m)
		octets(c, &b)
		return
	}
	n := c.length(0)
	b := c.b[:n]
	if c.b = c.b[n:]; Unmarshal(b, m) != nil {
		c.fail()
	}
}

// BatchesReply is the reply to OpBatches.
type BatchesReply struct{ List []BatchResult }

// BatchResult is the outcome of one batch: an encoded BatchReply, or else an error.
type BatchResult struct {
	Reply []byte
	Err   *BatchError
}

// BatchError is the wire form of a fsapi.Error.
type BatchError struct {
	Kind fsapi.Kind
	Code fsapi.Code
	Msg  string
}

// Fields implements Message.
func (m *BatchesReply) Fields(c *Coder) {
	list(c, &m.List, func(c *Coder, r *BatchResult) {
		octets(c, &r.Reply)
		optional(c, &r.Err, func(c *Coder, e *BatchError) {
			num(c, &e.Kind)
			num(c, &e.Code)
			text(c, &e.Msg)
		})
	})
}
