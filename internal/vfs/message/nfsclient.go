package message

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The calls of vfs.Enroller and vfs.NFSClient, which only nodes may make. The node chooses a handle for each NFSv4
// client. It acknowledges both notices with NoticeAck, and gets them again on each new connection until it has.
const (
	OpEnroll          uint16 = 100 // Enroll, answered with Enrolled
	OpResume          uint16 = 101 // the same for a client that an earlier server had
	OpReclaimComplete uint16 = 102 // Enroll without a handle
	OpClaim           uint16 = 103
	OpWithdraw        uint16 = 104 // NFSClient
	OpAbandon         uint16 = 105 // NFSClient
	OpReclaiming      uint16 = 106 // NFSClient, answered with Enrolled

	NoticeConflict uint16 = 107 // from the server: vfs.Enrollment.OnConflict
	NoticeEvict    uint16 = 108 // from the server: vfs.Enrollment.Evict
)

// Enroll carries an enrollment, without its callbacks.
type Enroll struct {
	Head
	Handle     uint64
	Enrollment vfs.Enrollment
}

// Fields implements Message.
func (m *Enroll) Fields(c *Coder) {
	e := &m.Enrollment
	m.head(c)
	num(c, &m.Handle)
	num(c, &e.Client)
	num(c, &e.Host)
	num(c, &e.BootVerifier)
	list(c, &e.FormerHosts, num[vfs.HostID])
	text(c, &e.Name)
	signed(c, (*int64)(&e.Grace))
	flag(c, &e.Recovering)
}

// Enrolled reports vfs.NFSClient.Reclaiming.
type Enrolled struct{ Reclaiming bool }

// Fields implements Message.
func (m *Enrolled) Fields(c *Coder) { flag(c, &m.Reclaiming) }

// NFSClient is a request that names only an NFSv4 client.
type NFSClient struct {
	Head
	Handle uint64
}

// Fields implements Message.
func (m *NFSClient) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
}

// Claim is the request of OpClaim.
type Claim struct {
	Head
	Handle  uint64
	Ino     fsapi.Ino
	Claim   vfs.Claim
	Reclaim bool
	Resumed bool // an earlier server has granted it
}

// Fields implements Message.
func (m *Claim) Fields(c *Coder) {
	m.head(c)
	num(c, &m.Handle)
	num(c, &m.Ino)
	num(c, &m.Claim.Deny)
	num(c, &m.Claim.Delegation)
	flag(c, &m.Reclaim)
	flag(c, &m.Resumed)
}

// NFSClientNotice is NoticeConflict, or NoticeEvict.
type NFSClientNotice struct {
	NoticeID uint64 // for the Ack
	Handle   uint64
	Ino      fsapi.Ino // of the conflict
}

// Fields implements Message.
func (m *NFSClientNotice) Fields(c *Coder) {
	num(c, &m.NoticeID)
	num(c, &m.Handle)
	num(c, &m.Ino)
}
