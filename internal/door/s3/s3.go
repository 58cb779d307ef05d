package s3

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/door/s3/md5lanes"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// doorName identifies this protocol frontend in credentials and in the change feed.
const doorName = "s3"

// Options configures a Door. Fields are required unless noted; Domains is optional. Only the leader needs VolumeNames,
// Webhooks, Feed, Cursors, WebIdentity and Tiers.
type Options struct {
	Volumes     access.Volumes
	VolumeNames func() []string // lists the volumes that are buckets: all but the default one
	// RemoteBuckets lists the buckets of other metadata groups, which VolumeNames omits. It may be nil.
	RemoteBuckets func(ctx context.Context) []RemoteBucket
	Access        *access.Checker
	Users         *iam.Table
	Webhooks      map[string]Webhook // by name
	Feed          Feed               // for webhooks and event listeners
	Groups        httpdoor.Groups    // nil: there are no further metadata groups
	BucketVolumes BucketVolumes      // nil: every new bucket is a directory
	Cursors       CursorStore        // for RunWebhook
	// WebIdentity issues temporary credentials for the subject of an OpenID Connect token. from is the client's
	// address. It returns fsapi.Unauthorized if the token is invalid.
	WebIdentity func(ctx context.Context, from, token string, policy []byte, lifetime time.Duration) (k iam.Temporary, user string, err error)
	// SetRetention sets a file's retention as the superuser. It weakens only what override names.
	SetRetention func(ctx context.Context, volume string, ino fsapi.Ino, r policy.Retained, override policy.Override) error
	Tiers        Tiers
	IsEncrypted  func(volume string) bool // reports whether a volume is encrypted
	KMSKeyIDs    []string                 // accepted aliases of a volume's key, the default first; may be empty
	Region       string                   // reported for buckets without their own
	Domains      []string                 // for virtual-hosted requests to BUCKET.DOMAIN
	// WebsiteDomains lists the domains under which BUCKET.DOMAIN serves a bucket's website.
	WebsiteDomains []string
	// Health returns why a probe other than httpdoor.ProbeLive fails. A node that does not lead needs none.
	Health func(context.Context, httpdoor.Probe) error
	// CORSOrigins returns the origins currently allowed on buckets without CORS rules. It may be nil.
	CORSOrigins func() []string
	Clock       clock.Clock
	Ages        age.Source // decides what lifecycle rules delete; nil trusts Clock
	Log         *slog.Logger
	Audit       *audit.Log // nil: none
	// RemoteVolumes means that the volumes are reached through sessions with the leader. Data in a batch then passes
	// through the leader, so the size limit for such writes is lower.
	RemoteVolumes bool
	// Replicated means that the volumes are local, and each call waits for a majority of the voters.
	Replicated bool
}

// Door is the S3 server. All durable state is in the volumes; it holds only caches and locks. Safe for concurrent use.
type Door struct {
	opts       Options
	ops        []operation
	filter     *requestFilter
	serverCred *fsapi.Cred // for the door's internal files and attributes
	// locks serializes multi-step changes: bucket settings, the completion of uploads, imports and object locks. In a
	// cluster only the leader makes these, so a local mutex suffices. deleteVersion also uses it, on any node.
	locks keymutex.Mutex

	probes       prober
	listeners    listenerLimiter
	bucketEvents bucketEvents

	md5            *md5lanes.Hasher
	signingKeys    sigv4.Keys
	settingsCache  settingsCache
	xmlBuffers     sync.Pool // *[]byte: the XML of listings
	dirPagePool    keyspace.Pool
	versionIndex   objectmeta.Index
	uploadIndex    keyspace.UploadIndex
	deletedFolders keyspace.DeletedFolders

	keepAliveInterval time.Duration
}

// New returns a Door that serves o.Volumes.
func New(o Options) *Door {
	d := &Door{opts: o, ops: operations(), serverCred: &fsapi.Cred{Door: fsapi.ParseDoor(doorName)}, md5: md5lanes.New(host.Cores())}
	d.keepAliveInterval = keepAliveInterval
	d.filter = newRequestFilter(d.ops)
	d.xmlBuffers.New = func() any { return new([]byte) }
	return d
}

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve accepts connections on l in the background until Shutdown. If secure is not nil, it takes ownership of it and
// serves TLS.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "S3", Door: doorName, Handler: d.opts.Audit.Handler(doorName, d), TLS: secure,
		Log:       httpdoor.ErrorLog(d.opts.Log, slog.LevelDebug),
		MaxHeader: 64 << 10, Anywhere: d.servableByAnyNode,
	})
}
