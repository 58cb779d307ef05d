package archtest

// folders are the top folders of internal. Each imports only those before it.
var folders = []string{"core", "transport", "backend", "vfs", "auth", "door", "client", "store", "cluster", "ops"}

// everywhere may be imported by any package outside core. Not among them: osfs, through which a
// package touches local disks, and config, since most packages take Options of their own.
const everywhere = "core/age core/api core/apiv1 core/backoff core/banner core/chans core/chunkid core/clock core/ditto core/host core/keymutex core/lru core/memory core/mountinfo core/namekey core/namesake core/policy core/price core/problem core/progress core/ratelimit core/retrybudget core/sdnotify core/sealed core/shell core/telemetry core/textfile core/tolerance core/units"

// layer says what a package may import of the module. Patterns are those of
// path.Match, below internal/ unless they begin with cmd, test or bench.
type layer struct {
	pkg     string
	imports string // separated by spaces; fsapi is allowed everywhere but in std
	// below: also everything in the top folders before its own.
	below bool
	// std: nothing of the module. What it uses of others is in dependencies.
	std bool
	// support: for tests; only tests and other support may import it.
	support bool
	// any: it may import everything that is not a command.
	any bool
}

// layers are the arrows of ARCHITECTURE.md. A package in no row fails the test: add it where it belongs.
var layers = []layer{
	// Nouns, configuration and small tools.
	{pkg: "core/config", imports: "core/chunkid core/ditto core/osfs core/memory core/policy core/units core/textfile"},
	{pkg: "core/api"},
	{pkg: "core/apiv1", imports: "core/api"},
	{pkg: "core/chunkid"},
	{pkg: "core/sealed"},
	{pkg: "core/ditto", imports: "core/osfs"},
	{pkg: "core/age", imports: "core/clock"},
	{pkg: "core/backoff", imports: "core/clock"},
	{pkg: "core/policy", imports: "core/tolerance core/units"},
	{pkg: "core/tolerance"},
	{pkg: "core/units"},
	{pkg: "core/shell"},
	{pkg: "core/textfile", std: true},
	{pkg: "core/telemetry"},
	{pkg: "core/osfs", std: true},
	{pkg: "core/osfs/osfstest", imports: "core/osfs", support: true},
	{pkg: "core/clock", std: true},
	{pkg: "core/clock/clocktest", imports: "core/clock", support: true},
	{pkg: "core/fsapi", std: true},
	{pkg: "core/inert", std: true}, // allowed everywhere
	{pkg: "core/price"},
	{pkg: "core/problem"},
	{pkg: "core/progress", std: true},
	{pkg: "core/ratelimit", imports: "core/chans core/clock"},
	{pkg: "core/retrybudget"},
	{pkg: "core/banner"},
	{pkg: "core/chans", std: true},
	{pkg: "core/keymutex", std: true},
	{pkg: "core/lru", std: true},
	{pkg: "core/mountinfo", std: true},
	{pkg: "core/namekey"},
	{pkg: "core/namesake"},
	{pkg: "core/sandbox"},
	{pkg: "core/host", std: true},
	{pkg: "core/memory", imports: "core/host core/mountinfo core/units"},
	{pkg: "core/sdnotify", imports: "core/clock"},

	// Connections and pure codecs.
	{pkg: "transport/discovery"},
	{pkg: "transport/wire/s3import", std: true},
	{pkg: "transport/wire/xdr", std: true},
	{pkg: "transport/wire/rpcmsg", imports: "transport/wire/xdr"},
	{pkg: "transport/wire/nfs3", imports: "transport/wire/xdr"},
	{pkg: "transport/wire/nfs4", imports: "transport/wire/xdr transport/wire/rpcmsg"},
	{pkg: "transport/wire/nlm", imports: "transport/wire/xdr"},
	{pkg: "transport/wire/rpcbind", imports: "transport/wire/xdr"},
	{pkg: "transport/wire/*", std: true},
	{pkg: "transport/oncrpc", imports: "transport/stream transport/window transport/wire/*"},
	{pkg: "transport/stream", imports: "core/osfs"},
	{pkg: "transport/rpc", imports: "transport/stream"},
	{pkg: "transport/window"},
	{pkg: "transport/fuseconn", std: true}, // so that others could use it

	// Bytes and records. No engine, provider or drive kind knows another.
	{pkg: "backend/checkpoint", imports: "backend/keyring backend/kv backend/drive"},
	{pkg: "backend/metascrub", imports: "backend/checkpoint backend/kv backend/drive"},
	{pkg: "backend/intent", imports: "backend/kv core/osfs"},
	{pkg: "backend/space", imports: "core/osfs"},
	{pkg: "backend/blob/upkeep", imports: "backend/blob backend/blob/adopt backend/blob/damage backend/blob/heat backend/blob/upkeep/job backend/meta backend/drive backend/erasure"},
	{pkg: "backend/blob/adopt", imports: "backend/blob backend/meta backend/drive"},
	{pkg: "backend/rollback", imports: "backend/checkpoint backend/drive"},
	{pkg: "backend/blob/upkeep/job"},
	{pkg: "backend/blob/damage", imports: "backend/meta"},
	{pkg: "backend/blob/redundancy", imports: "backend/blob backend/meta backend/kv"},
	{pkg: "backend/blob", imports: "backend/blob/* backend/drive backend/drive/watch backend/erasure"},
	{pkg: "backend/blob/blobtest", imports: "backend/blob backend/drive", support: true},
	{pkg: "backend/blob/segment", imports: "backend/blob/frame backend/blob/chunker"},
	{pkg: "backend/blob/cache", imports: "backend/blob/slab"},
	{pkg: "backend/blob/chunker"},
	{pkg: "backend/blob/frame"},
	{pkg: "backend/blob/slab"},
	{pkg: "backend/blob/heat"},
	{pkg: "backend/meta", imports: "backend/kv"},
	{pkg: "backend/kv"},
	{pkg: "backend/kv/treap"},
	{pkg: "backend/kv/mem", imports: "backend/kv backend/kv/treap"},
	{pkg: "backend/kv/tikv", imports: "backend/kv backend/kv/treap backend/object backend/object/provider"},
	{pkg: "backend/kv/bucket", imports: "backend/kv backend/kv/pebble backend/object backend/object/twin core/osfs"},
	{pkg: "backend/kv/raft", imports: "backend/kv backend/kv/pebble core/osfs"},
	{pkg: "backend/kv/*", imports: "backend/kv core/osfs"},
	{pkg: "backend/kv/kvtest", imports: "backend/kv", support: true},
	{pkg: "backend/object"},
	{pkg: "backend/object/provider", imports: "backend/object"},
	{pkg: "backend/object/objecttest", imports: "backend/object", support: true},
	{pkg: "backend/object/mem", imports: "backend/object backend/object/provider"},
	{pkg: "backend/object/dir", imports: "backend/object backend/object/provider backend/drive backend/drive/device core/osfs"}, // of drive only IsUncached
	{pkg: "backend/object/url", imports: "backend/object backend/object/*"},
	{pkg: "backend/object/*", imports: "backend/object backend/object/provider"},
	{pkg: "backend/erasure"},
	{pkg: "backend/drive"},
	{pkg: "backend/drive/mem", imports: "backend/drive"},
	{pkg: "backend/drive/fault", imports: "backend/drive", support: true},
	{pkg: "backend/drive/drivetest", imports: "backend/drive", support: true},
	{pkg: "backend/drive/dir", imports: "backend/drive backend/drive/device backend/drive/identity core/osfs"},
	{pkg: "backend/drive/device", imports: "core/osfs"},
	{pkg: "backend/drive/bucket", imports: "backend/drive backend/drive/identity backend/object"},
	{pkg: "backend/drive/identity"},
	{pkg: "backend/drive/remote", imports: "backend/drive backend/drive/device backend/drive/dir backend/drive/identity transport/rpc core/osfs"},
	{pkg: "backend/drive/diskcache", imports: "backend/drive backend/drive/device backend/drive/watch core/osfs"},
	{pkg: "backend/drive/*", imports: "backend/drive"},
	{pkg: "backend/keyring", imports: "core/osfs"},
	{pkg: "backend/keyring/kms", imports: "backend/keyring core/osfs"},
	{pkg: "backend/keyring/kms/kmstest", support: true},

	// POSIX meaning. Package vfs is the interface, and all that a door sees.
	{pkg: "vfs/live", imports: "vfs"},
	{pkg: "vfs"},
	{pkg: "vfs/message", imports: "vfs"},
	{pkg: "vfs/remote", imports: "vfs vfs/message transport/rpc"},
	{pkg: "vfs/offline", imports: "vfs vfs/remote core/osfs"},
	{pkg: "vfs/ondemand", imports: "vfs"},
	{pkg: "vfs/relay", imports: "vfs vfs/message transport/rpc"},
	{pkg: "vfs/relay/relaytest", imports: "backend/blob vfs vfs/relay door/session", support: true},
	{pkg: "vfs/trace", imports: "vfs vfs/live"},
	{pkg: "vfs/model", imports: "vfs", support: true},
	{pkg: "vfs/vfstest", imports: "vfs vfs/model", support: true},
	{pkg: "vfs/objectmeta", imports: "vfs transport/wire/checksum"},
	{pkg: "vfs/disk", imports: "vfs"},
	{pkg: "vfs/local", imports: "vfs vfs/disk vfs/objectmeta backend/meta backend/blob backend/intent backend/kv"}, // of kv only what words says

	// Who a caller is, and what it may do.
	{pkg: "auth/oidc", imports: "core/ratelimit"},
	{pkg: "auth/oidc/oidctest", support: true},
	{pkg: "auth/authority", imports: "core/osfs"},
	{pkg: "auth/audit", imports: "core/osfs"},
	{pkg: "auth/access", imports: "auth/iam vfs vfs/objectmeta"},
	{pkg: "auth/iam"},
	{pkg: "auth/minio", imports: "auth/iam"},
	{pkg: "auth/pairing"},
	{pkg: "auth/certs", imports: "auth/authority backend/keyring backend/meta core/config core/osfs transport/stream"},

	// Doors translate a protocol and hold no truth; none knows another.
	{pkg: "door/httpdoor", imports: "transport/stream transport/window vfs"},
	{pkg: "door/export", imports: "vfs auth/access"},
	{pkg: "door/roam", imports: "vfs"},
	{pkg: "door/session", imports: "vfs vfs/message transport/rpc auth/access"},
	{pkg: "door/fuse", imports: "vfs core/osfs transport/fuseconn door/fuse/keeper door/fuse/mountstate door/fuse/plain"},
	{pkg: "door/localmount", imports: "vfs vfs/remote core/osfs door/fuse door/fuse/keeper door/nfs door/export transport/oncrpc transport/stream"}, // chooses between two
	{pkg: "door/nfs", imports: "door/nfs/* door/export door/roam vfs transport/wire/* transport/oncrpc"},
	{pkg: "door/nfs/fsal", imports: "door/export door/roam vfs transport/wire/* transport/oncrpc"},
	{pkg: "door/nfs/acl", imports: "vfs transport/wire/nfs4"},
	{pkg: "door/nfs/state", imports: "door/nfs/fsal vfs transport/wire/* transport/oncrpc"},
	{pkg: "door/nfs/compound", imports: "door/nfs/* door/export vfs transport/wire/* transport/oncrpc"},
	{pkg: "door/s3", imports: "door/httpdoor door/s3/keyspace door/s3/md5lanes door/s3/ssec vfs vfs/objectmeta transport/wire/* auth/iam auth/access auth/audit"},
	{pkg: "door/s3/keyspace", imports: "vfs vfs/objectmeta"},
	{pkg: "door/s3/md5lanes"},
	{pkg: "door/s3/ssec", std: true},
	{pkg: "door/thumbnail", imports: "vfs core/osfs core/sandbox"},
	{pkg: "door/nbd", imports: "door/roam transport/window transport/stream transport/wire/nbd vfs vfs/disk"},
	{pkg: "door/*", imports: "door/httpdoor door/export door/roam transport/window transport/stream vfs transport/wire/* transport/oncrpc auth/iam auth/access auth/audit door/thumbnail"},
	{pkg: "door/fuse/plain", imports: "vfs"},
	{pkg: "door/fuse/mountstate", imports: "transport/fuseconn"},
	{pkg: "door/fuse/keeper", imports: "transport/fuseconn door/fuse/mountstate"},
	{pkg: "door/fuse/mounttab", imports: "door/fuse/keeper"},
	{pkg: "door/fuse/mounts", imports: "vfs door/fuse door/fuse/keeper door/fuse/mounttab door/localmount core/config"},

	// Programs beside a server.
	{pkg: "client"},
	{pkg: "client/kernelmount", imports: "transport/oncrpc transport/wire/*"},
	{pkg: "client/connection", imports: "client client/launchd auth/pairing"},
	{pkg: "client/fusemount", imports: "door/fuse/mounttab"},
	{pkg: "client/launchd"},
	{pkg: "client/transfer", imports: "client client/exclude vfs core/osfs"},
	{pkg: "client/exclude"},
	{pkg: "client/plugin/*", imports: "client client/fusemount client/kernelmount transport/wire/nbd"},
	{pkg: "client/pod", imports: "core/config client"},
	{pkg: "client/samba", imports: "core/osfs vfs"},
	{pkg: "client/s3migrate", imports: "auth/minio transport/wire/*"},
	{pkg: "client/validate"},
	{pkg: "client/volumepath", imports: "client"},
	{pkg: "client/mountpoint", imports: "client client/transfer door/localmount"},
	{pkg: "client/mount", imports: "client door/fuse door/fuse/keeper door/localmount transport/stream vfs vfs/remote vfs/offline core/osfs"},
	{pkg: "client/manual", imports: "core/config"},
	{pkg: "client/topscreen"},

	// One open store, which knows nothing of other nodes.
	{pkg: "store/billing", imports: "backend/drive backend/kv backend/meta backend/object/provider core/config"},
	{pkg: "store/datadir", imports: "store/billing client backend/drive/identity backend/intent backend/keyring backend/keyring/kms backend/kv backend/kv/* backend/object backend/object/* core/config core/osfs"},
	{pkg: "store/durability"},
	{pkg: "store/survival"},
	{pkg: "store/kit", imports: "backend/drive/identity backend/keyring core/api core/textfile"},
	{pkg: "store/readonly", imports: "backend/blob backend/checkpoint backend/drive backend/kv backend/kv/bucket backend/kv/pebble backend/meta core/osfs"},
	{pkg: "store/drill", imports: "store/kit store/readonly backend/blob backend/checkpoint backend/drive backend/keyring backend/kv backend/meta core/osfs"},
	{pkg: "store/tokens", below: true},
	{pkg: "store/drives", imports: "store/datadir", below: true},
	{pkg: "store/backup", imports: "store/datadir store/drives", below: true},
	{pkg: "store/volumes", imports: "store/datadir store/drives store/backup", below: true},
	{pkg: "store", imports: "store/billing store/datadir store/tokens store/drives store/backup store/volumes", below: true},
	{pkg: "store/recovery", imports: "store store/datadir store/drives store/backup store/kit store/readonly store/tokens store/volumes", below: true},

	// Several nodes.
	{pkg: "cluster/replica", imports: "vfs vfs/local backend/meta backend/blob backend/kv"},
	{pkg: "cluster/peer", imports: "cluster/member", below: true},
	{pkg: "cluster/forward", imports: "cluster/member cluster/voter", below: true},
	{pkg: "cluster/locate", imports: "cluster/member cluster/peer cluster/forward transport/discovery transport/rpc core/config core/osfs"},
	{pkg: "cluster/history", imports: "cluster/member cluster/peer cluster/locate store/datadir"},
	{pkg: "cluster/settings", imports: "cluster/member cluster/peer cluster/forward", below: true},
	{pkg: "cluster/leader", imports: "cluster/history cluster/settings cluster/locate cluster/member cluster/voter cluster/peer cluster/forward", below: true},
	{pkg: "cluster/follower", below: true},
	{pkg: "cluster/gateway", imports: "cluster/follower cluster/member cluster/forward", below: true},
	{pkg: "cluster/site", imports: "cluster/replica", below: true},
	{pkg: "cluster/group", imports: "cluster/member cluster/peer cluster/leader", below: true},
	{pkg: "cluster/route", imports: "cluster/peer cluster/forward cluster/group", below: true},
	{pkg: "cluster/move", imports: "cluster/member cluster/replica cluster/leader cluster/site cluster/group cluster/route", below: true},
	{pkg: "cluster/agent", imports: "cluster/history cluster/follower cluster/settings cluster/locate cluster/member cluster/voter cluster/peer cluster/forward cluster/leader cluster/group", below: true},
	{pkg: "cluster/member", imports: "auth/authority transport/rpc transport/stream core/config core/osfs"},
	{pkg: "cluster/member/membertest", support: true},
	{pkg: "cluster/voter", imports: "cluster/member backend/kv/raft transport/rpc core/osfs"},

	// Administration and monitoring.
	{pkg: "ops/extract", below: true},
	{pkg: "ops/top", below: true},
	{pkg: "ops/grants", below: true},
	{pkg: "ops/admin", imports: "ops/grants", below: true},
	{pkg: "ops/paired", imports: "ops/grants auth/access auth/audit auth/iam auth/pairing door/httpdoor door/rest door/session transport/discovery core/config"},
	{pkg: "ops/setup", below: true},
	{pkg: "ops/health", imports: "ops/admin ops/history ops/notice", below: true},
	{pkg: "ops/notice", imports: "core/osfs"},
	{pkg: "ops/history", imports: "core/osfs"},

	// The public Go package.
	{pkg: "./client", imports: "client"},

	// Wiring and tests.
	{pkg: "cmd/*", imports: "daemon ops/extract store/datadir store/recovery cluster/agent cluster/forward cluster/locate client client/* client/plugin/* core/config core/sandbox door/fuse/keeper transport/discovery"},
	{pkg: "daemon", any: true}, // wires everything: the only one
	{pkg: "archtest", support: true},
	{pkg: "test/*", any: true, support: true},
	{pkg: "test/chaos/repeat", std: true, support: true},
	{pkg: "deploy/packages/licenses", any: true, support: true},
	{pkg: "bench", any: true, support: true},
	{pkg: "bench/*", any: true, support: true},
}
