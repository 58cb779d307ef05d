package gateway

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Gate is the leader's gate for the calls of nodes.
const Gate = forward.NodeGate + "catalog"

// The calls. Their names and those of all fields below are released: nodes of different versions use them.
const (
	renewPath  = "/renew"  // renewal, answered with grant
	auditPath  = "/audit"  // a list of audit.Event
	lockedPath = "/locked" // lockQuery, answered with lockAnswer
)

// Times of a lease.
const (
	leaseTerm  = 3 * time.Second
	leaseSlack = leaseTerm / 20 // allows for clock drift
	renewEvery = time.Second    // how long the leader delays a reply if nothing has changed
)

// round numbers the changes of the catalog. Each leader starts at a random number.
type round uint64

// renewal requests a lease and reports the node's state.
type renewal struct {
	Node     member.NodeID    `json:"node"`
	Process  string           `json:"process"`            // differs after each start of the node
	Have     round            `json:"have,omitempty"`     // the round of its catalog
	Done     round            `json:"done,omitempty"`     // no running request uses rights from before this round
	Wait     bool             `json:"wait,omitempty"`     // enough of its lease is left for the leader to delay the reply
	Doors    []string         `json:"doors,omitempty"`    // the configuration sections of its open doors
	Requests map[string]int64 `json:"requests,omitempty"` // answered by the node itself, by door
	States   []api.Door       `json:"states,omitempty"`   // of the doors that clients mount
	End      bool             `json:"end,omitempty"`      // its doors are closed: it wants no lease
}

// grant is a lease, with the parts of the catalog that the node lacks.
type grant struct {
	Round   round             `json:"round"`
	Now     time.Time         `json:"now"` // the leader's clock
	Layout  *layout           `json:"layout,omitempty"`
	Records map[string][]byte `json:"records,omitzero"` // of users and tokens, by the name of the setting
}

// layout is the catalog without users and tokens. It is not changed once it is made.
type layout struct {
	Store   storeSettings     `json:"store"`
	Terms   map[string]string `json:"terms"` // doorDigests of the leader's configuration
	Volumes []volume          `json:"volumes"`
	Nodes   []peer            `json:"nodes"`
	NFS4    bool              `json:"nfs4,omitempty"` // always set: without it, a node of 0.17.0 offers no NFS version 4
}

// storeSettings are the values of the leader's configuration that apply at the doors of all nodes.
type storeSettings struct {
	Volume string `json:"volume"` // the default one
	Umask  string `json:"umask"`
	Audit  string `json:"audit"`
}

// volume is a volume of any metadata group.
type volume struct {
	// Numbers lists every ID that the volume has had, the current one first. A move may assign a new one.
	Numbers   []fsapi.VolumeID `json:"numbers"`
	Name      []byte           `json:"name"` // need not be UTF-8
	Group     uint32           `json:"group,omitempty"`
	There     string           `json:"there,omitempty"` // its name in a further group
	Encrypted bool             `json:"encrypted,omitempty"`
}

func (v *volume) original() fsapi.VolumeID { return v.Numbers[len(v.Numbers)-1] }

// peer is a member that may forward clients to a node.
type peer struct {
	Number  member.NodeID `json:"number"`
	Key     string        `json:"key"`
	Trusted bool          `json:"trusted,omitempty"`
}

// lockQuery asks whether a WebDAV lock covers any of the paths.
type lockQuery struct {
	Volume []byte   `json:"volume"`
	Paths  [][]byte `json:"paths"`
}

type lockAnswer struct {
	Href string `json:"href,omitempty"` // of the lock; "": there is none
}

// doorDigests returns, by section, a digest of the client-visible settings of each enabled door. A node serves a
// door only if its digest equals the leader's, so that it never offers weaker TLS or more exports than a
// forwarded client would get.
func doorDigests(c *config.Config) map[string]string {
	terms := map[string]string{}
	s3 := []any{c.S3.Region, orNil(c.S3.Domains)}
	if len(c.S3.WebsiteDomains) > 0 { // omitted when empty, so that the digest matches earlier releases
		s3 = append(s3, c.S3.WebsiteDomains)
	}
	nfs := []any{orNil(c.Exports), c.NFS.Locks}
	if !c.NFS.V4 { // omitted by default, so that the digest matches earlier releases
		nfs = append(nfs, "only version 3")
	}
	for section, d := range map[string]struct {
		listen string
		own    []any
	}{
		"rest":   {c.Rest.Listen, nil},
		"webdav": {c.WebDAV.Listen, nil},
		"s3":     {c.S3.Listen, s3},
		"nfs":    {c.NFS.Listen, nfs},
		"nbd":    {c.NBD.Listen, []any{c.NBD.Exclusive, c.NBD.ClientCA}},
		"ninep":  {c.NineP.Listen, []any{orNil(c.Exports), c.NineP.TokenFile}},
	} {
		level, key := c.SecurityOf(section)
		if key == "tls.mode" {
			key = c.TLS.Mode
		}
		if text, err := json.Marshal(append(d.own, level, key)); err == nil && d.listen != "" && d.listen != "off" {
			sum := sha256.Sum256(text)
			terms[section] = hex.EncodeToString(sum[:8])
		}
	}
	return terms
}

// orNil makes all empty lists encode alike.
func orNil[T any](list []T) []T {
	if len(list) == 0 {
		return nil
	}
	return list
}
