// Package blob turns file bytes into durable frames and back. It cuts data into chunks, deduplicates, compresses and
// seals (encrypts or checksums) them, packs the frames into segments or the journal, places segments on drives, and
// reads through a chunk cache. A copy is one layout of a segment on one tier; its parts are its replicas or shards.
//
// It owns: the formats of frames and segments (FORMAT.md), and placement. It must not know names, paths or doors; it
// reads metadata through Index.
//
// Goroutines: a Batch has one per group of chunks in flight (at most 2 × Workers + 2) and one per replica being
// written; Finish and Abort wait for them. Store.cpu bounds how many compute. A Store has one per prefetch and per read
// repair; Close waits for them.
//
// No lock is held during I/O, except DriveSet's per-drive lock while it measures capacity. A batch's output has no
// lock: chunk groups own it one after another (see chunkGroup), and only the owner may wait for a free block. That
// cannot deadlock, because replicas write and free blocks independently.
package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Index is the metadata that this package reads. Safe for concurrent use.
type Index interface {
	// Chunk returns a chunk's record, or fsapi.NotExist.
	Chunk(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error)
	// Segment returns a segment's record, or fsapi.NotExist.
	Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error)
	// JournalFrame returns a sealed frame from the journal, or fsapi.NotExist once it has been packed into a segment.
	// The caller owns the slice.
	JournalFrame(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location) ([]byte, error)
}

// Keys supplies the keys of volumes. Safe for concurrent use. Callers must not modify the slices. Methods return
// fsapi.NotExist for an unknown volume or version.
type Keys interface {
	// Current returns the key version and cipher for a volume's new frames: 0 and fsapi.CipherNone if the volume is not encrypted.
	Current(vol fsapi.VolumeID) (fsapi.KeyVersion, fsapi.Cipher, error)
	// DataKey is the 32-byte key of one version, from which each segment's
	// own key is derived (HKDF-SHA-256, RFC 5869, with the segment id).
	DataKey(vol fsapi.VolumeID, v fsapi.KeyVersion) ([]byte, error)
	// IDKey is the 32-byte key of chunk ids, nil if the volume is not encrypted.
	IDKey(vol fsapi.VolumeID) ([]byte, error)
	// Hash returns the hash of a volume's chunk ids, which never changes.
	Hash(vol fsapi.VolumeID) (chunkid.Hash, error)
	// StoreKey returns the 32-byte key for data that belongs to no volume: segment directories and checkpoints.
	StoreKey() []byte
}

// Drives is the set of attached drives. Safe for concurrent use.
type Drives interface {
	// Drive returns a drive, or fsapi.NotExist.
	Drive(id fsapi.DriveID) (drive.Drive, error)
	// Place picks w.Min to w.Desired drives for replicas or shards, spread over as many failure domains as possible and
	// weighted by free space. If fewer than w.Min are eligible, it returns fsapi.NoSpace with the reasons.
	Place(ctx context.Context, w PlacementRequest) ([]drive.Drive, error)
	// State returns a drive's state, or drive.Offline if it is not attached.
	State(id fsapi.DriveID) drive.State
}

// PlacementRequest is the argument of Drives.Place.
type PlacementRequest struct {
	Tier          string
	Desired, Min  int // desired and minimum number of drives; Min ≥ 1
	BytesPerDrive int64
	// Avoid lists drives to exclude. SameCopy lists drives that already store parts of this copy: they are excluded
	// too, and their failure domains are avoided.
	Avoid, SameCopy []fsapi.DriveID
	// Slow lists drives that are picked last among equally well separated ones.
	Slow []fsapi.DriveID
	// UseCordoned makes the drives of cordoned nodes eligible. They are picked last, like slow ones.
	UseCordoned bool
	// OtherTiers lists drives of other tiers that store the segment. Their failure domains are avoided too.
	OtherTiers []fsapi.DriveID
	// PreferNode is the node (drive.Info.Node) that has the data. One of its drives is picked first, if one is eligible
	// and not much fuller than the others.
	PreferNode string
	// RoundRobin replaces the random choice with weighted round robin: an upkeep job takes as long as its busiest target.
	RoundRobin bool
	// InboundByNode counts the transfers under way to each node. Among equally well separated drives, those of busy nodes are
	// picked less often.
	InboundByNode map[string]int
}

// Class is the part of a storage policy that determines how a batch is stored.
type Class struct {
	Copies      []policy.Copy // wanted; the first that can be placed is written at once
	Compression policy.Compression
	Chunking    policy.Chunking
	AckRemote   bool `json:"-"` // ack=remote: fsync waits for pending copies; only the leader needs to know
}

// ClassOf returns the Class of a policy. They share slices.
func ClassOf(p policy.Policy) Class {
	return Class{Copies: p.Copies, Compression: p.Compression, Chunking: p.Chunking, AckRemote: p.Ack == policy.AckRemote}
}

// MaxChunk is the largest chunk in bytes.
const MaxChunk = policy.MaxChunk

// Mode says how Batch.Finish makes data durable.
type Mode uint8

// The modes.
const (
	// Auto journals what is small (at most Options.JournalMaxBytes sealed bytes)
	// and makes a segment of the rest.
	Auto Mode = iota
	// Segment always makes segments (bulk write-back, packing, compaction).
	Segment
)
