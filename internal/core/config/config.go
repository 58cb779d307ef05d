// Package config reads the configuration file: TOML with a table for each
// subsystem, ${ENV} in its values, unknown keys refused.
//
// It owns: the keys, their defaults, their documentation (docs/reference/config.md is
// made from it), what values are possible, and how a node's own values combine with
// the shared settings of its store (Shared, Live). It must not know what any value
// does: daemon hands plain values to each layer's own options.
package config

import (
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/core/units"
)

// Size is a number of bytes, written as "64MiB".
type Size = units.Size

// Config is the whole configuration. Reference generates the manual's page from the doc tags. Fields without a
// toml tag are not keys of the file.
type Config struct {
	File  string   // the file that was read, or ""
	Typed []string // paths of the Drives that were given by flags
	Group uint32   // the metadata group that this Config is for
	// Endpoint is the endpoint that RecallEndpoint has put into Engine.URL, or "".
	Endpoint string `json:"-"`
	// Origins records which keys were set by the file, a flag or the shared settings. Copies of a Config share
	// the map, so it is replaced and never modified.
	Origins map[string]Origin
	// Warnings lists the values in the file that are valid, but probably mistakes.
	Warnings Problems `json:"-"`
	// Share divides the node's memory among its groups. MemorySizes and Buffer return one group's portion.
	Share *Share `json:"-"`

	Data       Data       `toml:"data" doc:"The data directory and its password."`
	Engine     Engine     `toml:"engine" doc:"Where the metadata is: on this machine, or in a bucket or TiKV cluster (experimental) that any machine can take over. See docs/guides/buckets.md and docs/cluster/groups.md."`
	Keys       Keys       `toml:"keys" doc:"Ways to unlock the keyring other than the password. See docs/guides/keys.md."`
	KMS        []KMS      `toml:"kms" doc:"Key services that can open the keyring. Strake uses one after 'strake key wrap NAME', or if keys.wrap names it."`
	Webhooks   []Webhook  `toml:"webhook" doc:"Webhooks that receive S3 event notifications. See docs/guides/s3.md."`
	Volume     Volume     `toml:"volume" doc:"Settings of new volumes. For an existing one use 'strake volume set'."`
	Drives     []Drive    `toml:"drive" doc:"Drives, which hold the data. Without one, Strake uses a directory inside data.dir. 'strake drive add' adds more."`
	Fuse       Fuse       `toml:"fuse" doc:"The server's own mount."`
	Rest       Rest       `toml:"rest" doc:"The HTTP server: files, metrics and health checks."`
	WebDAV     WebDAV     `toml:"webdav" doc:"The WebDAV server, for file managers and office programs. See docs/guides/devices.md."`
	S3         S3         `toml:"s3" doc:"The S3 server. See docs/guides/s3.md."`
	TLS        TLS        `toml:"tls" doc:"HTTPS for the console, REST, WebDAV and S3. See docs/guides/outside.md."`
	HTTP       HTTP       `toml:"http" doc:"Reverse proxies and host names, for the console, REST, WebDAV and S3. See docs/guides/outside.md."`
	Users      Users      `toml:"users" doc:"User accounts and the audit log. See docs/guides/users.md."`
	NBD        NBD        `toml:"nbd" doc:"Disks for kernels and virtual machines, by the NBD protocol. See docs/guides/nfs.md."`
	NFS        NFS        `toml:"nfs" doc:"The NFS server, for the kernels of other machines. See docs/guides/nfs.md."`
	NineP      NineP      `toml:"ninep" doc:"The 9P server, for Linux kernels and virtual machines. See docs/guides/nfs.md."`
	Containerd Containerd `toml:"containerd" doc:"The content store for containerd. See docs/guides/containers.md."`
	Notify     Notify     `toml:"notify" doc:"Notifications about problems that need attention. See docs/guides/monitoring.md."`
	Console    Console    `toml:"console" doc:"The web console, on the HTTP server. See docs/guides/users.md."`
	Exports    []Export   `toml:"export" doc:"Directories that clients of NFS, and of 9P on the network, may mount. Without one, the superuser of this machine may mount everything."`
	OIDC       OIDC       `toml:"oidc" doc:"Signing in with the tokens of another service, by OpenID Connect. See docs/guides/users.md."`
	Cluster    Cluster    `toml:"cluster" doc:"Several machines whose disks serve one store. See docs/cluster/setup.md."`
	Discovery  Discovery  `toml:"discovery" doc:"Announcing the server in the local network, for 'strake discover'."`
	Memory     Memory     `toml:"memory" doc:"The server's memory limit, from which the default sizes of caches and buffers follow. See docs/guides/monitoring.md."`
	Cache      Cache      `toml:"cache" doc:"Caches in memory."`
	Read       Read       `toml:"read" doc:"Read-ahead, and reads during an outage."`
	Write      Write      `toml:"write" doc:"Write-back: how written data gets from memory to the drives."`
	Journal    Journal    `toml:"journal" doc:"The journal stores the data of small fsyncs together with the metadata. Strake packs it into segments later."`
	Segment    Segment    `toml:"segment" doc:"Segments, the files on drives."`
	Tiering    Tiering    `toml:"tiering" doc:"When evictable copies are evicted from a tier, and when they are promoted again. See docs/guides/policies.md."`
	DiskCache  DiskCache  `toml:"disk_cache" doc:"The cache on a local disk for slow drives that have a 'cache' size."`
	GC         GC         `toml:"gc" doc:"Freeing the space of deleted and overwritten files."`
	Scrub      Scrub      `toml:"scrub" doc:"Checks of the stored data. Strake repairs damage from other copies."`
	Prices     []Price    `toml:"price" doc:"Your own prices for the cost of buckets in 'strake status'. See docs/guides/buckets.md."`
	Drill      Drill      `toml:"drill" doc:"Scheduled trials of a recovery, which change no file. See docs/guides/recovery.md."`
	Repair     Repair     `toml:"repair" doc:"Rebuilding the data of a lost drive."`
	Jobs       Jobs       `toml:"jobs" doc:"Background jobs. See docs/guides/drives.md."`
	Backup     Backup     `toml:"backup" doc:"Encrypted copies of the metadata: on every drive, and at other places. See docs/guides/recovery.md."`
	Log        Log        `toml:"log" doc:"The server's log, on standard error."`
}

// Data is [data].
type Data struct {
	Dir          string `toml:"dir" doc:"Data directory. The flag --data overrides it."`
	PasswordFile string `toml:"password_file" doc:"File that holds the password. If empty, Strake uses the environment variable named by password_env, or else the file 'password' that the first start generates in the data directory."`
	PasswordEnv  string `toml:"password_env" doc:"Name of the environment variable that may hold the password."`
	MaxFormat    int    `toml:"max_format" doc:"14 keeps the store in the format that Strake 0.19 reads, and 15 in that of 0.20 to 0.22, so that you can go back. It cannot lower the format of a store. 0: the newest. See docs/guides/upgrade.md."`
}

// Engine is [engine].
type Engine struct {
	Kind  string        `toml:"kind" doc:"pebble: metadata in data.dir. bucket: everything in the bucket at url, and data.dir has a cache and unsent changes. tikv (experimental): metadata in the TiKV cluster at url."`
	URL   string        `toml:"url" doc:"With kind bucket: its URL, such as 's3://BUCKET/PREFIX'. With kind tikv: the addresses of PD and a name for this store, as in 'tikv://PD1:2379,PD2:2379/NAME'. The flags --bucket and --tikv set both."`
	Cache Size          `toml:"cache" doc:"With kind bucket: size of the encrypted metadata cache on this machine's disk."`
	Term  time.Duration `toml:"lease_term" doc:"With single_writer_lease: duration of the lease. Another machine must wait this long to take over from an unresponsive one. The server renews the lease four times in this period."`
	// ReadOnly follows what another server writes.
	ReadOnly bool          `toml:"read_only" doc:"With kind bucket: follow what another server writes, and change nothing. The flag --read-only sets it."`
	GC       time.Duration `toml:"gc" doc:"With kind tikv: garbage-collect versions older than this in the whole TiKV cluster, for every program that uses it. Only for a cluster without TiDB, which does that itself. 0: off."`
	TLSCA    string        `toml:"tls_ca" doc:"With kind tikv: absolute path of the CA certificates (PEM) that verify the TiKV cluster. Empty: no TLS."`
	TLSCert  string        `toml:"tls_cert" doc:"With kind tikv: absolute path of this server's client certificate (PEM)."`
	TLSKey   string        `toml:"tls_key" doc:"With kind tikv: absolute path of that certificate's private key (PEM)."`
	Lease    bool          `toml:"single_writer_lease" doc:"With kind bucket: use a lease to keep a second server out, for providers without conditional writes. This is less safe: see docs/guides/buckets.md."`
}

// Bucket reports whether the whole store is in a bucket.
func (e *Engine) Bucket() bool { return e.Kind == "bucket" }

// TiKV reports whether the metadata is in a TiKV cluster.
func (e *Engine) TiKV() bool { return e.Kind == "tikv" }

// Shared reports whether the metadata and keyring are in shared storage, where any machine can take them over.
func (e *Engine) Shared() bool { return e.Bucket() || e.TiKV() }

// Keys is [keys].
type Keys struct {
	Wrap string        `toml:"wrap" doc:"How the keyring of a new store can be unlocked: password, file or names of [[kms]], separated by commas. Any one of them is enough. For an existing store use 'strake key wrap' and 'strake key unwrap'."`
	File string        `toml:"file" doc:"Absolute path of a key file: 32 random bytes that only the server's user can read. Strake creates it if missing. Keep it on another disk than the data."`
	Wait time.Duration `toml:"wait" doc:"How long the server retries an unreachable key service at startup."`
}

// Webhook is one [[webhook]].
type Webhook struct {
	Name      string `toml:"name" doc:"A unique name. A bucket's notification configuration refers to it as arn:strake:webhook:::NAME."`
	URL       string `toml:"url" secret:"true" doc:"Where events are sent, by POST as JSON. Use https unless it is on this machine: http is accepted, and sends events and the token unencrypted."`
	TokenFile string `toml:"token_file" doc:"File with a bearer token that is sent along. Empty: none."`
}

// KMS is one [[kms]].
type KMS struct {
	Name            string `toml:"name" doc:"A unique name, but not password or file."`
	Provider        string `toml:"provider" doc:"transit (HashiCorp Vault, OpenBao) or aws (AWS KMS and compatible services)."`
	Address         string `toml:"address" doc:"URL of the service. It must be https unless it is on this machine. For aws, empty means the region's endpoint."`
	Key             string `toml:"key" doc:"transit: name of the key, of type aes256-gcm96 or chacha20-poly1305. aws: key id, ARN or alias/NAME."`
	CAFile          string `toml:"ca_file" doc:"PEM certificates to trust besides the system's."`
	Mount           string `toml:"mount" doc:"transit: path at which the engine is mounted." default:"transit"`
	Namespace       string `toml:"namespace" doc:"transit: namespace."`
	TokenFile       string `toml:"token_file" doc:"transit: file that holds a token, read at each request. Empty, without role_id: the environment variable VAULT_TOKEN or BAO_TOKEN."`
	RoleID          string `toml:"role_id" doc:"transit: role id of an AppRole."`
	SecretIDFile    string `toml:"secret_id_file" doc:"transit: file that holds the AppRole's secret id."`
	Region          string `toml:"region" doc:"aws: region; required."`
	CredentialsFile string `toml:"credentials_file" doc:"aws: shared credentials file, read at each request. Empty: the environment variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN."`
	Profile         string `toml:"profile" doc:"aws: profile in that file." default:"default"`
}

// AutoCipher, in place of a cipher's name, asks for the faster one on the server's processor.
const AutoCipher = "auto"

// Volume is [volume].
type Volume struct {
	Name   string `toml:"name" doc:"Name of the first volume, which commands and the mount use by default."`
	Policy string `toml:"policy" doc:"Policy with which the first volume is created, such as 'compression=zstd-3 trash=7d'. For later volumes use 'strake volume create --policy'. See docs/guides/policies.md."`
	Cipher string `toml:"cipher" doc:"Cipher of new volumes: aes-256-gcm, xchacha20-poly1305, none, or auto for the faster of the first two on this processor. A volume keeps its cipher."`
	Hash   string `toml:"hash" doc:"Hash that identifies duplicate data: blake3, sha256, or auto for the faster one on this processor. A volume keeps its hash."`
}

// Drive is one [[drive]].
type Drive struct {
	Name    string `toml:"name" doc:"Name of the drive, unique."`
	Path    string `toml:"path" doc:"Directory, absolute, created if missing; or the URL of a bucket as in 's3://BUCKET/PREFIX'."`
	Tier    string `toml:"tier" doc:"hot, warm or cold." default:"hot"`
	Domain  string `toml:"domain" doc:"Failure domain, such as a disk shelf. Strake spreads copies over domains. Empty: the drive's name."`
	Reserve Size   `toml:"reserve" doc:"Space that Strake leaves free on the disk." default:"1GiB"`

	Quota    Size          `toml:"quota" doc:"Maximum bytes that Strake may use there. 0: no limit."`
	Rate     Size          `toml:"rate" doc:"Maximum bytes per second, read or written. 0: no limit."`
	Calls    int           `toml:"calls" doc:"Maximum number of concurrent requests. 0: a number that suits the kind of drive."`
	Deadline time.Duration `toml:"deadline" doc:"Timeout of a request to the drive. 0: a time that suits the kind of drive."`
	Spindown bool          `toml:"spindown" doc:"Let the disk spin down while it is idle. See docs/guides/policies.md."`
	Cache    Size          `toml:"cache" doc:"How much of this drive to cache in disk_cache.dir when it is read. For buckets, NAS and other slow drives." default:"0"`

	RateSchedule string `toml:"rate_schedule" doc:"Rate limits by the server's local time of day, as in '08:00,512KiB 23:00,off'. If rate is set too, the lower limit applies. See docs/guides/buckets.md."`
}

// HasDrive reports whether the file has a [[drive]] at a path.
func (c *Config) HasDrive(path string) bool {
	is := func(other string) bool { return filepath.Clean(other) == filepath.Clean(path) }
	return slices.ContainsFunc(c.Drives, func(d Drive) bool { return is(d.Path) }) && !slices.ContainsFunc(c.Typed, is)
}

// NewDrive returns a [[drive]] with a name, a path and defaults for the rest.
func NewDrive(name, path string) Drive {
	d := Drive{Name: name, Path: path}
	if err := setDefaults("drive", reflect.ValueOf(&d).Elem()); err != nil {
		panic(err) // they are constants of this file
	}
	return d
}

// Fuse is [fuse].
type Fuse struct {
	Mount          string        `toml:"mount" doc:"Directory to mount at. Empty: no mount. The flag --mount overrides it."`
	Volume         string        `toml:"volume" doc:"Volume to mount. Empty: volume.name."`
	Options        string        `toml:"options" doc:"Mount options, separated by commas: ro, suid, dev, noexec, noatime, noallow_other. They override allow_other. See docs/guides/mounts.md."`
	AllowOther     bool          `toml:"allow_other" doc:"Let other users than the server's use the mount."`
	Writeback      bool          `toml:"writeback" doc:"Let the kernel collect small writes before it passes them on."`
	AsyncDirect    bool          `toml:"async_direct" doc:"Run one thread's direct I/O requests in parallel (O_DIRECT with io_submit). Use it only if no program reads the same files through the page cache meanwhile."`
	EntryTimeout   time.Duration `toml:"entry_timeout" doc:"How long the kernel may cache a name. Changes through REST and other mounts still show at once."`
	AttrTimeout    time.Duration `toml:"attr_timeout" doc:"How long the kernel may cache attributes."`
	ReadAhead      Size          `toml:"read_ahead" doc:"Read-ahead of the kernel."`
	RestartTimeout time.Duration `toml:"restart_timeout" doc:"How long programs on the server's mounts wait for it after a restart or a crash. Their calls then fail. 0: the mounts end with the server."`
}

// Rest is [rest].
type Rest struct {
	Listen  string `toml:"listen" doc:"HOST:PORT, or off for only the socket in the data directory. Set tls.mode for any address but a loopback one."`
	TLSCert string `toml:"tls_cert" doc:"PEM file of the certificate, followed by any intermediate certificates. Empty: plain HTTP. A changed file takes effect without a restart."`
	TLSKey  string `toml:"tls_key" doc:"PEM file of the certificate's private key."`
}

// WebDAV is [webdav].
type WebDAV struct {
	Listen  string `toml:"listen" doc:"HOST:PORT, off or auto. auto listens on loopback port 7422, or on a free port if that is taken; it means off if rest.listen is off. Set tls.mode or tls_cert for any address but a loopback one."`
	TLSCert string `toml:"tls_cert" doc:"As rest.tls_cert."`
	TLSKey  string `toml:"tls_key" doc:"PEM file of the certificate's private key."`
}

// S3 is [s3].
type S3 struct {
	Listen         string   `toml:"listen" doc:"HOST:PORT, off or auto. auto listens on loopback port 7421, or on a free port if that is taken; it means off if rest.listen is off. Set tls.mode or tls_cert for any address but a loopback one."`
	Region         string   `toml:"region" doc:"Region reported for buckets that were not created in another. Requests may be signed for any region."`
	Domains        []string `toml:"domains" doc:"Domains for virtual-hosted-style requests: with 's3.example.org', clients can use BUCKET.s3.example.org. Path-style requests always work."`
	WebsiteDomains []string `toml:"website_domains" doc:"Domains for bucket websites: with 'web.example.org', a bucket's website is at BUCKET.web.example.org. The domain itself serves the bucket named web.example.org."`
	CORSOrigins    []string `toml:"cors_origins" doc:"Origins such as 'https://app.example.org', 'https://*.example.org' or '*', whose scripts may use the buckets that have no CORS rules of their own."`
	TLSCert        string   `toml:"tls_cert" doc:"PEM file of the certificate, followed by any intermediate certificates. Empty: plain HTTP. A changed file takes effect without a restart."`
	TLSKey         string   `toml:"tls_key" doc:"PEM file of the certificate's private key."`

	NewBuckets string `toml:"new_buckets" doc:"How new buckets are stored in a cluster with several metadata groups. volumes: each is a volume in the least loaded group. directories: each is a directory of the default volume. auto: volumes, unless all groups were added by a release before 0.16."`

	KMSKeyIDs []string `toml:"kms_key_ids" doc:"Key ids that clients may request with SSE-KMS. The first is the default. All are aliases for the key of the bucket's volume."`
}

// TLS is [tls].
type TLS struct {
	Mode      string   `toml:"mode" doc:"off: no TLS. own: the server's own certificate authority, which clients must trust. files: the files in cert and key. acme: certificates from Let's Encrypt or another ACME authority, whose terms you thereby accept. A listener's own tls_cert overrides this."`
	Names     []string `toml:"names" doc:"With own: additional names and addresses for the certificate, such as those of a router in front of the server."`
	Cert      string   `toml:"cert" doc:"With files: as rest.tls_cert."`
	Key       string   `toml:"key" doc:"With files: PEM file of the certificate's private key."`
	Domains   []string `toml:"domains" doc:"With acme: names of the server in the DNS."`
	Email     string   `toml:"email" doc:"With acme: contact e-mail address for the authority. It may be empty."`
	Directory string   `toml:"directory" doc:"With acme: URL of the authority's directory."`
	HTTP      string   `toml:"http" doc:"With acme: HOST:PORT for HTTP-01 challenges, such as ':80'. Empty: an HTTPS listener must be reachable at port 443 of all domains."`
}

// Users is [users].
type Users struct {
	Audit string `toml:"audit" doc:"Which HTTP requests are recorded in audit.log in the data directory: changes (and refused requests), all, or off."`
	Umask string `toml:"umask" doc:"Umask, in octal, for files and directories that S3, WebDAV, REST and 'strake samba' create without an explicit mode or a default ACL. '077' hides them from other users of a mount."`
}

// NBD is [nbd].
type NBD struct {
	Socket    bool   `toml:"socket" doc:"Serve the socket run/nbd.sock in the data directory. Anyone who can open it may use every device."`
	Listen    string `toml:"listen" doc:"HOST:PORT to serve on the network too; the usual port is 10809. off: only the socket. NBD has no passwords: set client_ca for any address but a loopback one."`
	TLSCert   string `toml:"tls_cert" doc:"PEM file of the certificate, followed by any intermediate certificates. With it, clients on the network must use TLS. A changed file takes effect without a restart."`
	TLSKey    string `toml:"tls_key" doc:"PEM file of the certificate's private key."`
	ClientCA  string `toml:"client_ca" doc:"PEM file of CA certificates. If set, clients on the network must present a certificate that one of them has signed."`
	Exclusive bool   `toml:"exclusive" doc:"Allow only one connection to a device at a time. A client overrides this with the export name NAME:shared or NAME:exclusive."`
}

// NFS is [nfs].
type NFS struct {
	Listen  string        `toml:"listen" doc:"HOST:PORT for NFS and MOUNT, off or auto. auto listens on loopback port 2049, or on a free port if that is taken; it means off if rest.listen is off. NFS has no passwords: an [[export]] says which machines are trusted."`
	Locks   bool          `toml:"locks" doc:"Offer file locks to NFSv3 clients (NLM). If false, they must mount with nolock, and do not see the locks of others."`
	Grace   time.Duration `toml:"grace" doc:"Grace period in which clients may reclaim their locks after a restart of the server. Nobody else gets locks on their files meanwhile. It is shorter after a clean shutdown."`
	PortMap string        `toml:"portmap" doc:"How NFSv3 clients find the server's ports. on: register with this machine's rpcbind, or serve port 111 if there is none. auto: the same, but only if NFS listens beyond this machine. off: clients must be given the ports, and cannot lock files."`

	V4          bool          `toml:"v4" doc:"Serve versions 4.1 and 4.2 besides version 3. If false, clients that ask for no particular version use version 3."`
	Lease       time.Duration `toml:"lease" doc:"How long an unresponsive NFSv4 client keeps locks and delegations that other clients want. The grace period is at least twice as long."`
	Delegations bool          `toml:"delegations" doc:"Let clients of version 4 open, cache and lock a file without asking the server, for as long as nobody else uses it."`

	Connections int  `toml:"connections" doc:"Maximum number of client connections. Beyond it, a new one closes the connection that was idle longest."`
	Memory      Size `toml:"memory" doc:"Maximum memory for requests in flight. Each connection may have one more request. Unless set, it follows memory.limit."`
}

// NineP is [ninep].
type NineP struct {
	Socket    bool   `toml:"socket" doc:"Serve the socket run/9p.sock in the data directory. Anyone who can open it may do everything with all files."`
	Listen    string `toml:"listen" doc:"HOST:PORT to serve on the network too; the usual port is 564. off: only the socket. 9P has no passwords: an [[export]] says which machines are trusted."`
	TokenFile string `toml:"token_file" doc:"File with a token that clients on the network must include in the name that they mount (aname). Empty: none."`

	Connections int  `toml:"connections" doc:"Maximum number of connections, counted separately for the network and the socket. Further ones are refused."`
	Memory      Size `toml:"memory" doc:"Maximum memory for data in flight. Each connection may have 128 KiB more. Unless set, it follows memory.limit."`
}

// Export is one [[export]].
type Export struct {
	Path     string   `toml:"path" doc:"The exported directory: a path in the default volume, or /VOLUME/PATH."`
	Clients  []string `toml:"clients" doc:"Addresses, networks such as 192.168.1.0/24, and names of hosts. '*' is everybody. Empty: this machine."`
	ReadOnly bool     `toml:"read_only" doc:"Clients can change nothing."`
	Squash   string   `toml:"squash" doc:"Users that are mapped to the anonymous user: root, none or all." default:"root"`
	UID      uint32   `toml:"uid" doc:"Uid of the anonymous user." default:"65534"`
	GID      uint32   `toml:"gid" doc:"Gid of the anonymous user." default:"65534"`
	AnyPort  bool     `toml:"any_port" doc:"Accept requests from ports above 1023, too. Any user of a client can then impersonate another."`
	// ManageGIDs is omitted from encodings while false, so that earlier releases can still read and compare
	// them.
	ManageGIDs bool `toml:"manage_gids" json:",omitzero" doc:"Look up a user's groups on the server, instead of using the list that the NFS client sends, which has at most 16."`
}

// OIDC is [oidc].
type OIDC struct {
	Issuer         string   `toml:"issuer" doc:"URL of the issuer, such as 'https://sso.example.org/realms/home'. Empty: OpenID Connect is off."`
	ClientID       string   `toml:"client_id" doc:"Client id for which the issuer creates this server's tokens."`
	ClientSecret   string   `toml:"client_secret" secret:"true" doc:"Secret of the client, for signing in to the console. Empty: the client is a public one."`
	Scopes         []string `toml:"scopes" doc:"Scopes that the console asks for besides 'openid', if user_claim or policy_claim needs them: such as 'profile', 'email' or 'groups'."`
	UserClaim      string   `toml:"user_claim" doc:"Claim with the user's name. It must be unique, and users must not be able to change it. A name from 'email' or 'preferred_username' belongs to the first person who signs in with it. Dots lead into nested claims."`
	PolicyClaim    string   `toml:"policy_claim" doc:"Claim with the names of the user's access policies, such as 'groups' or 'realm_access.roles'."`
	Policies       []string `toml:"policies" doc:"Access policies for users whose token names none. Everybody who can sign in may get them, so keep them narrow."`
	UserInfo       bool     `toml:"userinfo" doc:"Ask the provider's UserInfo endpoint for claims that a token lacks. Turn it off only if tokens have all claims."`
	AllowedDomains []string `toml:"allowed_domains" doc:"Only people with a verified email address in one of these domains may sign in. Empty: no such limit."`
	AllowedClaims  []string `toml:"allowed_claims" doc:"Entries such as 'groups=family'. Each claim that is named must have one of the values given for it. Empty: no such limit."`
	TrustEmail     bool     `toml:"trust_email" doc:"Take email addresses as verified without the claim email_verified. Only for providers at which people cannot choose their address."`
	TrustedClients []string `toml:"trusted_clients" doc:"Other clients of the provider (claim azp) whose tokens may be exchanged for temporary credentials, if client_id is in their audience."`
}

// Discovery is [discovery].
type Discovery struct {
	Announce bool   `toml:"announce" doc:"Announce the HTTP server by multicast DNS (service _strake._tcp), if it listens beyond this machine."`
	Name     string `toml:"name" doc:"Name that 'strake discover' shows, at most 63 bytes. Empty: the host's name."`
}

// Memory is [memory].
type Memory struct {
	Limit Size `toml:"limit" doc:"Soft limit on the server's memory, including the mapped program and all metadata groups on this node. At least 144MiB, or 0 for no limit. On a small machine the default drops to half of the memory, or three quarters of the cgroup's limit. Uploads to buckets and copies between drives may each use a sixth, so with many drives a higher limit speeds up repairs. GOMEMLIMIT in the environment overrides it for Go's garbage collector, but does not resize the caches."`
}

// Cache is [cache].
type Cache struct {
	Chunks   Size `toml:"chunks" doc:"Size of the cache for file content. Unless set, it follows memory.limit."`
	Metadata Size `toml:"metadata" doc:"Size of the cache for metadata. Unless set, it follows memory.limit."`
	Inodes   int  `toml:"inodes" doc:"How many unused inodes to keep. Unless set, it follows memory.limit."`
}

// Read is [read].
type Read struct {
	Ahead    Size `toml:"ahead" doc:"How much to read ahead for one sequential reader. 0: nothing. Unless set, it follows memory.limit."`
	Prefetch Size `toml:"prefetch" doc:"How much to read ahead for all readers at a time. Unless set, it follows memory.limit."`

	OutageWait time.Duration `toml:"outage_wait" doc:"How long a read of uncached data waits while all of its copies are unreachable. Then it fails with EIO. 0: it fails at once. Writes and fsync wait without limit."`
}

// Write is [write].
type Write struct {
	Dirty    Size          `toml:"dirty" doc:"How much written data may wait in memory, for all volumes together. Beyond it, writes block. Unless set, it follows memory.limit."`
	FlushAge time.Duration `toml:"flush_age" doc:"Age at which written data is stored without an fsync. Younger data may be stored along with it. The last chunk of a steadily growing file may wait up to four times as long."`
	Flushers int           `toml:"flushers" doc:"Number of flushes that run in parallel in each volume."`
	Workers  int           `toml:"workers" doc:"Threads that hash, compress and encrypt. 0: one for each processor, or fewer under a low memory.limit."`
	Inline   Size          `toml:"inline" doc:"Files up to this size, after compression and encryption, may be stored within the metadata. Some are not, such as those that strake sync uploads. 0: none."`
}

// Journal is [journal].
type Journal struct {
	Max     Size          `toml:"max" doc:"An fsync of up to this much data, after compression and encryption, goes to the journal. A larger one writes a segment. 0: the default."`
	Pack    Size          `toml:"pack" doc:"Size at which the journal is packed into segments. While files are being written it may grow to 4 times this size."`
	PackAge time.Duration `toml:"pack_age" doc:"Age at which the journal is packed even if it is smaller."`
	Mirror  bool          `toml:"mirror" doc:"Where a policy's first copy survives a dead disk, as hot:2 does, fsync also waits until enough of those drives have the new metadata and journal. false: the drives get them after backup.age, so losing the disk of the data directory loses the newest names and small writes."`
}

// Segment is [segment].
type Segment struct {
	Size Size `toml:"size" doc:"Size at which a segment is closed and the next begun. Unless set, it follows memory.limit."`
}

// Tiering is [tiering].
type Tiering struct {
	High            float64       `toml:"high" doc:"Evictable copies are evicted when more than this fraction of the drive is full."`
	Low             float64       `toml:"low" doc:"Eviction stops when less than this fraction is full. Above it nothing is promoted to the drive."`
	HotHigh         float64       `toml:"hot_high" doc:"Overrides high for tier hot, unless it is 0."`
	HotLow          float64       `toml:"hot_low" doc:"Overrides low for tier hot, unless it is 0."`
	WarmHigh        float64       `toml:"warm_high" doc:"Overrides high for tier warm, unless it is 0."`
	WarmLow         float64       `toml:"warm_low" doc:"Overrides low for tier warm, unless it is 0."`
	ColdHigh        float64       `toml:"cold_high" doc:"Overrides high for tier cold, unless it is 0."`
	ColdLow         float64       `toml:"cold_low" doc:"Overrides low for tier cold, unless it is 0."`
	RecencyWeight   float64       `toml:"recency_weight" doc:"The lowest score is evicted first: recency_weight / seconds since the last access + frequency_weight × accesses in 30 days."`
	FrequencyWeight float64       `toml:"frequency_weight" doc:"See recency_weight."`
	MinAge          time.Duration `toml:"min_age" doc:"Younger segments are evicted only from a drive that is full."`
	PromoteReads    int           `toml:"promote_reads" doc:"This many accesses within promote_window promote a segment to the tier again."`
	PromoteWindow   time.Duration `toml:"promote_window" doc:"See promote_reads."`
	PromoteApart    time.Duration `toml:"promote_apart" doc:"Reads within this time count as one access, so reading a file once promotes nothing."`
	PromoteRate     Size          `toml:"promote_rate" doc:"Bytes per second for promotion."`
	Gather          Size          `toml:"gather" doc:"How much new data to collect before Strake wakes a sleeping drive."`
	GatherAge       time.Duration `toml:"gather_age" doc:"How long new data waits at most before Strake wakes a sleeping drive for it."`
	UploadAge       time.Duration `toml:"upload_age" doc:"How long Strake collects new data into one upload to a bucket. It uploads sooner if a segment is full, or if writing pauses for a sixth of this time. 0: each segment is uploaded at once, however small."`
}

// DiskCache is [disk_cache].
type DiskCache struct {
	Dir          string `toml:"dir" doc:"Directory on a fast local disk, absolute. Empty: the directory 'cache' in the data directory."`
	Page         Size   `toml:"page" doc:"Size of a piece that is fetched and cached."`
	WriteThrough bool   `toml:"write_through" doc:"Also cache what is written."`
	Bucket       Size   `toml:"bucket" doc:"With engine.kind bucket: how much of the bucket's data to cache, up to a tenth of the disk. Written data is cached too, at up to 32 MiB a second. 0: none."`
	Thumbnails   Size   `toml:"thumbnails" doc:"Space for the thumbnails and screen-size pictures of the console, half for each. At most a quarter of the disk's free space. 0: none are made."`
}

// GC is [gc].
type GC struct {
	Delay       time.Duration `toml:"delay" doc:"How long Strake waits before it deletes a segment that nothing needs."`
	Grace       time.Duration `toml:"grace" doc:"How long copies stay after a storage policy has stopped asking for them, so that the change can be undone without copying. 0: they are removed at once."`
	Ratio       float64       `toml:"ratio" doc:"Strake compacts a segment when less than this fraction of it is still in use. 0: only on drives that are nearly full."`
	Interval    time.Duration `toml:"interval" doc:"Time between two garbage collections."`
	DefragAfter time.Duration `toml:"defrag_after" doc:"How long a fragmented part of a file must be unchanged before Strake rewrites it. 0: only with 'strake job start defrag'."`

	TrashGivesWay bool `toml:"trash_gives_way" doc:"Count the trash beyond its floor as free space, and delete its oldest deletions early when a write needs their space. false: such a write fails."`
}

// Scrub is [scrub].
type Scrub struct {
	Shallow  time.Duration `toml:"shallow" doc:"Time between checks that all copies exist. 0: never."`
	Deep     time.Duration `toml:"deep" doc:"Time between checks that read every byte on disks, and a sample of each bucket. 0: never."`
	Sample   float64       `toml:"sample" doc:"Fraction of a bucket that a scheduled deep scrub downloads. Each scrub reads a different part. 1: all of it, within scrub.download. Unless you set one of the two, a bucket drive with free downloads is read once a year."`
	Download Size          `toml:"download" doc:"The most that scheduled deep scrubs download from one bucket drive or backup place in four weeks. A warm tier that catches up may use a quarter of it. 0: nothing; otherwise at least twice segment.size. See docs/guides/buckets.md."`
}

// Repair is [repair].
type Repair struct {
	After time.Duration `toml:"after" doc:"How long a drive may be unreachable before Strake rebuilds its data on other drives. Data that the next drive failure would destroy is rebuilt at once. 0: only with 'strake job start repair'."`
}

// Jobs is [jobs].
type Jobs struct {
	Running int           `toml:"running" doc:"Jobs that run at a time. Repairs, evacuations, verifications and shallow scrubs do not count."`
	Rate    Size          `toml:"rate" doc:"Bytes per second that all jobs read together. Repairs of lost drives are not bounded. 0: no limit. 'strake job rate' changes it until the next start."`
	Orphans time.Duration `toml:"orphans" doc:"Time between searches for orphan files on drives. 0: never."`

	Rebalance time.Duration `toml:"rebalance" doc:"How long after a drive or node was added Strake begins to move its share of the old data there. 0: only with 'strake job start rebalance'."`
}

// Backup is [backup].
type Backup struct {
	Group      Size          `toml:"group" doc:"Metadata changes are copied once this much has accumulated. The data of small fsyncs is not counted, but triggers a copy at 4 times this size."`
	Age        time.Duration `toml:"age" doc:"Age at which metadata changes are copied even if there are fewer."`
	Checkpoint Size          `toml:"checkpoint" doc:"Strake writes a new full copy of the metadata after this amount of changes. The threshold is lower on small or full drives, but never below the size of the last full copy."`
	Keep       time.Duration `toml:"keep" doc:"How far back 'strake meta restore --at' can go. 0: only the newest state. This covers metadata only: the content of deleted files stays just for gc.delay."`
	KeepBytes  Size          `toml:"keep_bytes" doc:"Maximum size of the metadata history on each drive; the oldest part is deleted first. The default is raised to five times the size of a full copy if that is more. The history never takes more than 1/16 of a drive, or half of its free space. 0: only those two limits apply."`
	To         []string      `toml:"to" doc:"Other places for copies: absolute paths of directories, or URLs such as 's3://BUCKET/PREFIX'. They must hold nothing else, and not be drives. Restore with 'strake meta restore --from'."`
}

// Log is [log].
type Log struct {
	Level  string `toml:"level" doc:"debug, info, warn or error."`
	Format string `toml:"format" doc:"text or json."`
}

// Default returns the configuration that applies without a file.
func Default() Config {
	return Config{
		Data:       Data{PasswordEnv: "STRAKE_PASSWORD"},
		Engine:     Engine{Kind: "pebble", Cache: 4 << 30, Term: time.Minute},
		Keys:       Keys{Wrap: "password", Wait: time.Minute},
		Volume:     Volume{Name: "main", Cipher: AutoCipher, Hash: "auto"},
		Fuse:       Fuse{AllowOther: true, EntryTimeout: 5 * time.Minute, AttrTimeout: 5 * time.Minute, ReadAhead: 8 << 20, RestartTimeout: 2 * time.Minute},
		Rest:       Rest{Listen: "127.0.0.1:7420"},
		WebDAV:     WebDAV{Listen: "auto"},
		S3:         S3{Listen: "auto", Region: "us-east-1", NewBuckets: "auto"},
		TLS:        TLS{Mode: "off", Directory: "https://acme-v02.api.letsencrypt.org/directory"},
		Console:    defaultConsole(),
		Drill:      defaultDrill(),
		Notify:     defaultNotify(),
		Containerd: defaultContainerd(),
		OIDC:       OIDC{UserClaim: "sub", PolicyClaim: "policy", UserInfo: true},
		Cluster:    defaultCluster(),
		Users:      Users{Audit: "changes", Umask: "022"},
		NBD:        NBD{Socket: true, Listen: "off"},
		NineP:      NineP{Socket: true, Listen: "off", Connections: 512, Memory: 64 << 20},
		NFS: NFS{
			Listen: "auto", Locks: true, Grace: 90 * time.Second, PortMap: "auto",
			V4: true, Lease: 30 * time.Second, Delegations: true, Connections: 512, Memory: 64 << 20,
		},
		Memory:  Memory{Limit: memory.Usual},
		Cache:   Cache{Chunks: 128 << 20, Metadata: 64 << 20, Inodes: 50_000},
		Read:    Read{Ahead: 32 << 20, Prefetch: 64 << 20, OutageWait: 5 * time.Minute},
		Write:   Write{Dirty: 256 << 20, FlushAge: time.Second, Flushers: 2, Inline: 2 << 10},
		Journal: Journal{Max: 512 << 10, Pack: 32 << 20, PackAge: 5 * time.Minute, Mirror: true},
		Segment: Segment{Size: 64 << 20},
		Tiering: Tiering{
			High: 0.9, Low: 0.8, RecencyWeight: 86400, FrequencyWeight: 1, MinAge: 10 * time.Minute,
			PromoteReads: 3, PromoteWindow: 24 * time.Hour, PromoteApart: 5 * time.Minute, PromoteRate: 32 << 20,
			Gather: 1 << 30, GatherAge: time.Hour, UploadAge: time.Minute,
		},
		DiskCache: DiskCache{Page: 256 << 10, Bucket: 8 << 30, Thumbnails: 4 << 30},
		GC: GC{Delay: 10 * time.Minute, Grace: 7 * 24 * time.Hour, Ratio: 0.5,
			Interval: time.Minute, DefragAfter: 10 * time.Minute, TrashGivesWay: true},
		Scrub:  Scrub{Shallow: 24 * time.Hour, Deep: 30 * 24 * time.Hour, Sample: 0.05, Download: 50 << 30},
		Repair: Repair{After: time.Hour},
		Jobs:   Jobs{Running: 2, Rate: 64 << 20, Orphans: 24 * time.Hour, Rebalance: time.Minute},
		Backup: Backup{Group: 4 << 20, Age: 10 * time.Second, Checkpoint: 256 << 20, Keep: 7 * 24 * time.Hour, KeepBytes: 4 << 30},
		Log:    Log{Level: "info", Format: "text"},
	}
}
