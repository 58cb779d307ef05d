package remote

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// The opcodes of the drive protocol, which doc.go describes. Append only. Those without a comment are methods of
// drive.Drive, drive.Writer and the optional drive interfaces.
const (
	opListDrives         = 1 // returns Offers
	opReadOwner          = 2 // returns Owner, the owner record, which is empty for an unowned drive
	opAttach             = 3 // open the drive; returns its handle in Token
	opDetach             = 4 // close it
	opRelease            = 5 // remove the owner record
	opCreate             = 6
	opWrite              = 7
	opCommit             = 8
	opAbort              = 9
	opRead               = 10
	opStat               = 11
	opListBlobs          = 12 // a page of a listing
	opDelete             = 13
	opCapacity           = 14
	opReplace            = 15
	opCheckOwner         = 16
	opAcknowledgeUnclean = 17
	opHighestTerm        = 18 // the highest term that a drive has seen
	opGrantAnyName       = 19 // returns, in Token, a grant to create any blob
	opDirectRead         = 20 // opRead for a node that serves clients
	opPut                = 21 // opCreate, opWrite and opCommit in one
	opCheckRecords       = 22
	opGrantRead          = 30 // returns a Grant for the blob Name
	opGrantCreate        = 31 // likewise
	opRevoke             = 32 // ends Grant
)

const (
	listPageSize     = 1000
	maxTransferBytes = 1 << 20 // size into which transfers are split; also limits reads under a grant
)

// request is the JSON header of a call. Blob data follows it raw.
type request struct {
	Drive    fsapi.DriveID `json:"drive,omitempty,string"`
	Token    uint64        `json:"open,omitempty"` // authorizes the call: the handle from opAttach, or the token of a grant
	Term     Term          `json:"term,omitzero"`  // checked for mutations
	IOClass  uint8         `json:"class,omitempty"`
	Name     string        `json:"name,omitempty"`
	Names    []string      `json:"names,omitempty"` // for a batch opDelete, which ignores missing blobs
	After    string        `json:"after,omitempty"`
	Off      int64         `json:"off,omitempty"`
	Size     int64         `json:"size,omitempty"`
	WriterID uint64        `json:"writer,omitempty"`
	Attach   *attachParams `json:"attach,omitempty"`
	Grant    uint64        `json:"ticket,omitempty"`
	Inspect  bool          `json:"look,omitempty"` // read without a handle
	Repair   bool          `json:"repair,omitempty"`
	Rewrite  bool          `json:"rewrite,omitempty"` // for a leader's opCreate: see drive.Rewrite. Releases up to 0.24.0 ignore it
}

// response is the JSON header of a reply.
type response struct {
	Offers       []Offer         `json:"offers,omitempty"`
	Owner        string          `json:"owner,omitempty"`
	Token        uint64          `json:"open,omitempty"`
	UncleanSince *time.Time      `json:"at_risk,omitempty"` // see drive.CrashTracker; absent if clean
	WriterID     uint64          `json:"writer,omitempty"`
	Grant        uint64          `json:"ticket,omitempty"`
	Blobs        []drive.Blob    `json:"blobs,omitempty"`
	More         bool            `json:"more,omitempty"`
	Capacity     *drive.Capacity `json:"capacity,omitempty"`
	Term         fsapi.Fence     `json:"term,omitempty"`
	Idle         *time.Duration  `json:"idle_ns,omitempty"` // for opReadOwner: time since the last call; absent if the drive is closed
	Findings     []ditto.Finding `json:"findings,omitempty"`
}

// attachParams holds the arguments of opAttach.
type attachParams struct {
	Owner         string `json:"owner"`           // the owner record to write
	ExpectedOwner string `json:"found,omitempty"` // the record that the leader saw, which must be unchanged
	TakeOver      bool   `json:"take_over,omitempty"`
	Name          string `json:"name"`
	Tier          string `json:"tier"`
	Reserve       int64  `json:"reserve,omitempty"`
	Quota         int64  `json:"quota,omitempty"`
}

// Offer advertises a drive that a node serves, with its settings from config.Drive. The leader applies them, not the
// server. ReadCacheBytes is how much of this drive's data may be cached elsewhere.
type Offer struct {
	ID             fsapi.DriveID `json:"id,string"` // 0 if the drive is unavailable
	Name           string        `json:"name"`
	Path           string        `json:"path"`
	Tier           string        `json:"tier"`
	FailureDomain  string        `json:"domain,omitempty"`
	ReserveBytes   int64         `json:"reserve,omitempty"`
	QuotaBytes     int64         `json:"quota,omitempty"`
	BytesPerSecond int64         `json:"rate,omitempty"`
	MaxInFlight    int           `json:"calls,omitempty"`
	Timeout        time.Duration `json:"deadline_ns,omitempty"`
	Spindown       bool          `json:"spindown,omitempty"`
	ReadCacheBytes int64         `json:"cache,omitempty"`
	FS             string        `json:"fs,omitempty"`     // identifies the file system within the node
	Disk           string        `json:"disk,omitempty"`   // identifies the disk within the node
	Shared         bool          `json:"shared,omitempty"` // other machines may have mounted it too
	Error          string        `json:"error,omitempty"`

	RateSchedule string          `json:"rate_schedule,omitempty"`
	Health       []device.Health `json:"health,omitempty"` // of its disks
}

// Term is a leader's fencing token.
type Term struct {
	Number fsapi.Fence `json:"n"`
	Leader string      `json:"home"` // distinguishes leaders with the same number
}

// Bits of request.IOClass: a call's priority, its access to reserved space, and whether caches may answer it (see
// drive.Background, drive.Reclaiming, drive.Essential and drive.Uncached). Releases up to 0.26.0 ignore the last.
const (
	classBackground = 1 << iota
	classReclaiming
	classEssential
	classUncached
)

func classOf(ctx context.Context) (c uint8) {
	if drive.IsBackground(ctx) {
		c |= classBackground
	}
	if drive.IsReclaiming(ctx) {
		c |= classReclaiming
	}
	if drive.IsEssential(ctx) {
		c |= classEssential
	}
	if drive.IsUncached(ctx) {
		c |= classUncached
	}
	return c
}

func withClass(ctx context.Context, c uint8) context.Context {
	if c&classBackground != 0 {
		ctx = drive.Background(ctx)
	}
	if c&classReclaiming != 0 {
		ctx = drive.Reclaiming(ctx)
	}
	if c&classEssential != 0 {
		ctx = drive.Essential(ctx)
	}
	if c&classUncached != 0 {
		ctx = drive.Uncached(ctx)
	}
	return ctx
}

func encode(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	return b, fsapi.Wrap(fsapi.Other, err, "encode a message about a drive")
}

func decode(b []byte, v any) error {
	if len(b) == 0 {
		return nil
	}
	return fsapi.Wrap(fsapi.Invalid, json.Unmarshal(b, v), "read a message about a drive")
}

// roundTrip sends q and data over c. It returns the reply's head, and how many bytes it read into into.
func roundTrip(ctx context.Context, c *rpc.Client, op uint16, q *request, data, into []byte) (a response, n int, err error) {
	head, err := encode(q)
	if err != nil {
		return a, 0, err
	}
	if head, n, err = c.Call(ctx, op, head, data, into); err == nil {
		err = decode(head, &a)
	}
	return a, n, err
}

// singleBlob returns the result of opStat.
func (r *response) singleBlob(name string) (drive.Blob, error) {
	if len(r.Blobs) != 1 {
		return drive.Blob{}, fsapi.Errorf(fsapi.Invalid, "stat %s: the node answered with %d blobs", name, len(r.Blobs))
	}
	return r.Blobs[0], nil
}

// serveRead handles a read of at most limit bytes. The client infers EOF from a short reply.
func serveRead(ctx context.Context, d drive.Drive, q *request, c *rpc.Call, limit int64) (rpc.Reply, error) {
	if q.Size < 0 || q.Size > limit {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "read %s: %d bytes at a time", q.Name, q.Size)
	}
	p := c.ReplyBuffer(int(q.Size))
	n, err := d.ReadAt(ctx, q.Name, q.Off, p)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return rpc.Reply{Data: p[:n]}, err
}
