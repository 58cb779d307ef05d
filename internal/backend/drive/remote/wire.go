package remote

import (
	"context"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The calls. Append only.
const (
	opList       = 1 // what is served: answered with Offers
	opOwner      = 2 // whose a drive is: Owner is the text, empty for nobody's
	opAttach     = 3
	opDetach     = 4
	opRelease    = 5 // let a drive belong to nobody
	opCreate     = 6
	opWrite      = 7
	opCommit     = 8
	opAbort      = 9
	opRead       = 10
	opStat       = 11
	opBlobs      = 12 // a page of a listing
	opDelete     = 13
	opCapacity   = 14
	opReplace    = 15
	opClaimed    = 16
	opSettled    = 17
	opHighest    = 18 // the highest term that a drive has seen
	opPermit     = 19 // Open is the number of a permit
	opPull       = 20 // opRead for a node that serves clients
	opPut        = 21 // opCreate, opWrite and opCommit in one, for a node with a permit
	pageOfBlobs  = 1000
	pieceOfBytes = 1 << 20 // read or written by one call
)

// The calls about tickets.
const (
	opReadTicket  = 30 // for Name: answered with Ticket
	opWriteTicket = 31
	opEndTicket   = 32
)

// request is the head of every call.
type request struct {
	Drive  fsapi.DriveID `json:"drive,omitempty,string"`
	Open   uint64        `json:"open,omitempty"` // the number that opAttach gave
	Term   Term          `json:"term,omitzero"`  // of changes
	Class  uint8         `json:"class,omitempty"`
	Name   string        `json:"name,omitempty"`
	Names  []string      `json:"names,omitempty"` // of opDelete: many, and none need be there
	After  string        `json:"after,omitempty"`
	Off    int64         `json:"off,omitempty"`
	Size   int64         `json:"size,omitempty"`
	Writer uint64        `json:"writer,omitempty"`
	Attach *attachment   `json:"attach,omitempty"`
	Ticket uint64        `json:"ticket,omitempty"`
	Look   bool          `json:"look,omitempty"` // read a drive without opening it; older servers answer fsapi.BadHandle
}

// answer is the head of every answer that has one.
type answer struct {
	Offers   []Offer         `json:"offers,omitempty"`
	Owner    string          `json:"owner,omitempty"`
	Open     uint64          `json:"open,omitempty"`
	AtRisk   *time.Time      `json:"at_risk,omitempty"` // since when; absent: nothing is
	Writer   uint64          `json:"writer,omitempty"`
	Ticket   uint64          `json:"ticket,omitempty"`
	Blobs    []drive.Blob    `json:"blobs,omitempty"`
	More     bool            `json:"more,omitempty"`
	Capacity *drive.Capacity `json:"capacity,omitempty"`
	Term     fsapi.Fence     `json:"term,omitempty"`
	Idle     *time.Duration  `json:"idle_ns,omitempty"` // of opOwner: since the last call of the open drive; absent: it is closed
}

// attachment is how a drive is to be opened.
type attachment struct {
	Owner    string `json:"owner"`           // the text that marks it
	Found    string `json:"found,omitempty"` // what it was marked with when the leader decided
	TakeOver bool   `json:"take_over,omitempty"`
	Name     string `json:"name"`
	Tier     string `json:"tier"`
	Reserve  int64  `json:"reserve,omitempty"`
	Quota    int64  `json:"quota,omitempty"`
}

// Offer is a drive that a machine serves. What its configuration says of it is for the leader: the
// server heeds none of it.
type Offer struct {
	ID       fsapi.DriveID `json:"id,string"` // 0: it is away
	Name     string        `json:"name"`
	Path     string        `json:"path"`
	Tier     string        `json:"tier"`
	Domain   string        `json:"domain,omitempty"`
	Reserve  int64         `json:"reserve,omitempty"`
	Quota    int64         `json:"quota,omitempty"`
	Rate     int64         `json:"rate,omitempty"`
	Calls    int           `json:"calls,omitempty"`
	Deadline time.Duration `json:"deadline_ns,omitempty"`
	Spindown bool          `json:"spindown,omitempty"`
	Cache    int64         `json:"cache,omitempty"`
	FS       string        `json:"fs,omitempty"`   // tells file systems of the machine apart
	Disk     string        `json:"disk,omitempty"` // and its disks
	Error    string        `json:"error,omitempty"`

	RateSchedule string `json:"rate_schedule,omitempty"`
}

// Term is under what a leader changes drives.
type Term struct {
	Number fsapi.Fence `json:"n"`
	Leader string      `json:"home"` // tells apart those that have the same number
}

// Bits of request.Class: what package drive says of calls by their context.
const (
	classBackground = 1 << iota
	classRoom
	classEssential
)

func classOf(ctx context.Context) (c uint8) {
	if drive.IsBackground(ctx) {
		c |= classBackground
	}
	if drive.MakesRoom(ctx) {
		c |= classRoom
	}
	if drive.IsEssential(ctx) {
		c |= classEssential
	}
	return c
}

func withClass(ctx context.Context, c uint8) context.Context {
	if c&classBackground != 0 {
		ctx = drive.Background(ctx)
	}
	if c&classRoom != 0 {
		ctx = drive.MakingRoom(ctx)
	}
	if c&classEssential != 0 {
		ctx = drive.Essential(ctx)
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
