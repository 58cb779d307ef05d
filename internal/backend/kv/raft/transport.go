package raft

import (
	"context"
	"encoding/binary"
	"io"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// NodeID identifies a node in its cluster. It is never 0 and never reused: a node that lost its disk has forgotten its
// votes and acknowledgements, so it rejoins under a new ID.
type NodeID uint64

// Transport carries messages between the nodes of a group. Every method may be called
// concurrently.
type Transport interface {
	// Send queues a message for the peer's Node.Receive without blocking. Messages may be lost, delayed, duplicated or
	// reordered. Report known losses to Node.ReportUnreachable to speed up retransmission.
	Send(m Message)
	// Fetch streams a checkpoint file from the peer's Node.ReadFile, starting at offset. It returns fsapi.NotExist if
	// the checkpoint has expired.
	Fetch(ctx context.Context, from NodeID, file CheckpointFile, offset int64) (io.ReadCloser, error)
}

// Message is one message from a node to another.
type Message struct {
	To NodeID
	// Bulk marks entries and snapshots, which may be many megabytes. Send them on a separate connection, so that votes
	// and heartbeats do not queue behind them.
	Bulk bool
	// Idle marks the heartbeat of an idle group, or its answer. No request waits for it, and other groups send theirs at
	// the same moment, so it may wait briefly to share a packet with them.
	Idle bool
	Data []byte
}

// CheckpointFile names a file of a checkpoint.
type CheckpointFile struct {
	Checkpoint uint64
	Name       string
}

func encodeMessage(m *pb.Message) (Message, error) {
	data, err := proto.Marshal(m)
	if err != nil {
		return Message{}, fsapi.Wrap(fsapi.Invalid, err, "kv: encode a message")
	}
	return Message{To: NodeID(m.GetTo()), Bulk: len(m.GetEntries()) > 0 || m.GetSnapshot() != nil, Data: data}, nil
}

// decodeMessage decodes a message. It rejects node-local message types, non-consecutive entries, and a wrong sender or
// recipient.
func decodeMessage(data []byte, sender func(NodeID) bool, to NodeID) (*pb.Message, error) {
	m := &pb.Message{}
	if err := proto.Unmarshal(data, m); err != nil {
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: cannot decode a Raft message: %v", err)
	}
	switch m.GetType() {
	case pb.MsgApp, pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgPreVote, pb.MsgPreVoteResp,
		pb.MsgHeartbeat, pb.MsgHeartbeatResp, pb.MsgSnap, pb.MsgTimeoutNow:
	default:
		return nil, fsapi.Errorf(fsapi.Corrupt, "kv: a message of the unexpected kind %v", m.GetType())
	}
	index := m.GetIndex()
	for _, e := range m.GetEntries() {
		if index++; e == nil || e.GetIndex() != index {
			return nil, fsapi.Errorf(fsapi.Corrupt, "kv: a message with entries out of order")
		}
	}
	if from := NodeID(m.GetFrom()); NodeID(m.GetTo()) != to || from == 0 || from == to || !sender(from) {
		return nil, fsapi.Errorf(fsapi.Invalid, "kv: node %d got a message with a wrong sender or recipient: from %d to %d", to, from, m.GetTo())
	}
	return m, nil
}

// The data of an entry is the term in which its batch was evaluated, 8 bytes,
// little-endian, and the batch as kv.AppendCommit encodes it.
const termLen = 8

func encodeEntry(term uint64, c kv.Commit) []byte {
	b := make([]byte, 0, termLen+len(c.Ops)+64)
	return kv.AppendCommit(binary.LittleEndian.AppendUint64(b, term), c)
}

// decodeEntry decodes an entry's batch. ok is false if the entry has no batch, or one that was evaluated in another
// term and must be ignored (a batch counts only in its own term, D10).
func decodeEntry(e *pb.Entry) (c kv.Commit, ok bool, err error) {
	data := e.GetData()
	if e.GetType() != pb.EntryNormal || len(data) == 0 {
		return c, false, nil
	}
	if len(data) < termLen {
		return c, false, fsapi.Errorf(fsapi.Corrupt, "kv: entry %d of %d bytes", e.GetIndex(), len(data))
	}
	if binary.LittleEndian.Uint64(data) != e.GetTerm() {
		return c, false, nil
	}
	c, rest, err := kv.DecodeCommit(data[termLen:])
	if err == nil && len(rest) > 0 {
		err = fsapi.Errorf(fsapi.Corrupt, "kv: entry %d has %d extra bytes after its batch", e.GetIndex(), len(rest))
	}
	return c, err == nil, err
}

// snapshotOffer is the payload of a Raft snapshot. It lists a checkpoint's files for the follower to download. The
// encoding is:
//
//	uvarint  version: 1
//	uvarint  source node, checkpoint ID
//	uvarint  number of files
//	files:   uvarint length of the name, name, uvarint size in bytes
type snapshotOffer struct {
	node  NodeID
	id    uint64
	files []offeredFile
}

type offeredFile struct {
	name string
	size int64
}

const offerVersion = 1

func (o *snapshotOffer) encode() []byte {
	var b []byte
	for _, n := range []uint64{offerVersion, uint64(o.node), o.id, uint64(len(o.files))} {
		b = binary.AppendUvarint(b, n)
	}
	for _, f := range o.files {
		b = binary.AppendUvarint(b, uint64(len(f.name)))
		b = append(b, f.name...)
		b = binary.AppendUvarint(b, uint64(f.size))
	}
	return b
}

func decodeOffer(b []byte) (o snapshotOffer, err error) {
	r := decoder{rest: b}
	if v := r.uvarint(); v != offerVersion && !r.bad {
		return o, fsapi.Errorf(fsapi.NotSupported, "kv: a snapshot of version %d; this program knows version %d: use a newer release", v, offerVersion)
	}
	o.node, o.id = NodeID(r.uvarint()), r.uvarint()
	n := r.uvarint()
	seen := map[string]bool{}
	for range min(n, uint64(len(r.rest))) {
		f := offeredFile{name: string(r.bytes()), size: int64(r.uvarint())}
		// The name is used as a local file name, so it must not escape the directory.
		if f.name == "" || f.name[0] == '.' || strings.ContainsAny(f.name, "/\\\x00") || f.size < 0 || seen[f.name] {
			r.fail()
			break
		}
		seen[f.name] = true
		o.files = append(o.files, f)
	}
	if r.bad || len(r.rest) > 0 || uint64(len(o.files)) != n {
		return snapshotOffer{}, fsapi.Errorf(fsapi.Corrupt, "kv: an invalid snapshot")
	}
	return o, nil
}
