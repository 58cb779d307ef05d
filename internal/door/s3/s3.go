package s3

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/door/s3/md5lanes"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// door identifies this door in credentials and in the change feed.
const door = "s3"

// Options configures a Door. Fields are required unless noted; Domains is optional. Only the leader needs Names, Hooks,
// Feed, Cursors, WebIdentity and Tiers.
type Options struct {
	Volumes access.Volumes
	Names   func() []string // lists the volumes that are buckets: all but the default one
	// RemoteBuckets lists the buckets of other metadata groups, which Names omits. It may be nil.
	RemoteBuckets func(ctx context.Context) []RemoteBucket
	Access        *access.Checker
	Users         *iam.Table
	Hooks         map[string]Hook // webhooks by name
	Feed          Feed            // for Notify
	// CheckFeed returns an error if Feed does not carry a volume's changes. It may be nil.
	CheckFeed func(volume string) error
	Cursors   CursorStore // for Notify
	// WebIdentity issues temporary credentials for the subject of an OpenID Connect token. from is the client's
	// address. It returns fsapi.Unauthorized if the token is invalid.
	WebIdentity func(ctx context.Context, from, token string, policy []byte, life time.Duration) (k iam.Temporary, user string, err error)
	// Retain sets a file's retention as the superuser. override bypasses governance retention.
	Retain    func(ctx context.Context, volume string, ino fsapi.Ino, r policy.Retained, override bool) error
	Tiers     Tiers
	Encrypted func(volume string) bool // reports whether a volume is encrypted
	KMSKeyIDs []string                 // accepted aliases of a volume's key, the default first; may be empty
	Region    string                   // reported for buckets without their own
	Domains   []string                 // for virtual-hosted requests to BUCKET.DOMAIN
	// WebsiteDomains lists the domains under which BUCKET.DOMAIN serves a bucket's website.
	WebsiteDomains []string
	// Health returns why a probe other than httpdoor.ProbeLive fails. A node that does not lead needs none.
	Health func(context.Context, httpdoor.Probe) error
	// Origins returns the origins currently allowed on buckets without CORS rules. It may be nil.
	Origins func() []string
	Clock   clock.Clock
	Log     *slog.Logger
	Audit   *audit.Log // nil: none
	// Remote means that the volumes are sessions. Data in a batch then passes through the leader, so fewer bytes are
	// sent that way.
	Remote bool
}

// Door is the S3 server. All durable state is in the volumes; it holds only caches and locks. Safe for concurrent use.
type Door struct {
	o          Options
	ops        []operation
	extensions *extensionFilter
	root       *fsapi.Cred // for the door's internal files and attributes
	// locks serializes multi-step changes: bucket settings, the completion of uploads, imports and object locks. In a
	// cluster only the leader makes these, so a local mutex suffices.
	locks keymutex.Mutex

	probes    prober
	listeners listenerLimiter

	md5           *md5lanes.Hasher
	signingKeys   sigv4.Keys
	settingsCache settingsCache
	xmlBuffers    sync.Pool // *[]byte: the XML of listings
	pages         keyspace.Pool
}

// New returns a Door that serves o.Volumes.
func New(o Options) *Door {
	d := &Door{o: o, ops: operations(), root: &fsapi.Cred{Door: fsapi.ParseDoor(door)}, md5: md5lanes.New(runtime.GOMAXPROCS(0))}
	d.extensions = newExtensionFilter(d.ops)
	d.xmlBuffers.New = func() any { return new([]byte) }
	return d
}

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve accepts connections on l in the background until Shutdown. If secure is not nil, it takes ownership of it and
// serves TLS.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "S3", Door: door, Handler: d.o.Audit.Handler(door, d), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelDebug),
		MaxHeader: 64 << 10, Anywhere: d.servableByAnyNode,
	})
}
