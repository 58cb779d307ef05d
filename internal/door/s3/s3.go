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
	"github.com/strakefs/strake/internal/door/s3/md5lanes"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// door is this door's name in changes.
const door = "s3"

// Options of New. All must be set but Domains. A node that does not lead needs none of Names, Hooks, Feed, Marks,
// WebIdentity and Tiers.
type Options struct {
	Volumes access.Volumes
	Names   func() []string // of the volumes that are buckets, all but the default one
	// Away are the buckets that other servers keep, which Names leaves out; nil: there are none.
	Away   func(ctx context.Context) []Away
	Access *access.Checker
	Users  *iam.Table
	Hooks  map[string]Hook // by the names that buckets call them by
	Feed   Feed            // for Notify
	// Silent is why Feed does not tell of a volume's changes; nil, as the field itself may be: it does.
	Silent func(volume string) error
	Marks  Marks // for Notify
	// WebIdentity makes temporary credentials for whom a token of another service is about;
	// from is the client's address. fsapi.Unauthorized.
	WebIdentity func(ctx context.Context, from, token string, policy []byte, life time.Duration) (k iam.Temporary, user string, err error)
	// Retain sets what holds a file of a volume, as the superuser; override ends governance
	// retention.
	Retain    func(ctx context.Context, volume string, ino fsapi.Ino, r policy.Retained, override bool) error
	Tiers     Tiers
	Encrypted func(volume string) bool // whether what it stores is encrypted
	KMSKeyIDs []string                 // names of the key of each encrypted volume, the first by default; may be empty
	Region    string                   // that buckets are said to be in
	Domains   []string                 // of which BUCKET.DOMAIN names a bucket
	// WebsiteDomains are those of which BUCKET.DOMAIN is the website of a bucket.
	WebsiteDomains []string
	// Health returns why a probe other than httpdoor.ProbeLive fails. A node that does not lead needs none.
	Health func(context.Context, httpdoor.Probe) error
	// Origins may use the buckets that have no CORS rules, from now on; nil, as the field itself may be: none may.
	Origins func() []string
	Clock   clock.Clock
	Log     *slog.Logger
	Audit   *audit.Log // nil: none
	// Remote says that the volumes are sessions. The bytes of a batch then pass the leader, so fewer go in one.
	Remote bool
}

// Door answers requests. Between them it holds only what saves work.
type Door struct {
	o     Options
	ops   []operation
	words *vocabulary
	root  *fsapi.Cred // for what the door keeps for itself
	// locks serializes changes that take several steps: of bucket settings, the ends of uploads
	// and object locks. In a cluster the leader makes all of these, so memory is enough.
	locks keymutex.Mutex

	probes    prober
	listening listeners

	md5    *md5lanes.Hasher
	keys   sigv4.Keys
	parsed parsedSettings
	texts  sync.Pool // *[]byte: the XML of listings
	pages  sync.Pool // *[]named: see names.page
}

// New makes the door.
func New(o Options) *Door {
	d := &Door{o: o, ops: operations(), root: &fsapi.Cred{Door: door}, md5: md5lanes.New(runtime.GOMAXPROCS(0))}
	d.words = newVocabulary(d.ops)
	d.texts.New = func() any { return new([]byte) }
	d.pages.New = func() any { return new([]named) }
	return d
}

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve answers on l until Shutdown: over TLS where secure, which it owns from then on, is
// not nil. It owns one goroutine and the connections' ones.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "S3", Door: door, Handler: d.o.Audit.Handler(door, d), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelDebug),
		MaxHeader: 64 << 10, Anywhere: d.anywhere,
	})
}
