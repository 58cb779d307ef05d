package archtest

// dependency is a module outside, and who may import it, tests aside.
type dependency struct {
	prefix string
	users  string // patterns as in layer; "" is support and tests only
	why    string
}

// dependencies are all there are: a new one is seen in review.
var dependencies = []dependency{
	{"github.com/Azure/azure-sdk-for-go/sdk/azcore", "backend/object/azure", "errors and requests of azblob"},
	{"github.com/Azure/azure-sdk-for-go/sdk/azidentity", "backend/object/azure", "the default chain of credentials"},
	{"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob", "backend/object/azure", "Azure Blob Storage"},
	{"github.com/PlakarKorp/go-cdc-chunkers", "backend/blob/chunker", "content-defined chunking"},
	{"github.com/alecthomas/kong", "cmd/* client/manual", "command line"},
	{"github.com/aws/aws-sdk-go-v2", "backend/object/s3 backend/keyring/kms client/s3migrate", "S3, with the standard chain of credentials; the signer for AWS KMS and migrations"},
	{"github.com/aws/smithy-go", "backend/object/s3", "errors of aws-sdk-go-v2"},
	{"github.com/anishathalye/porcupine", "", "whether a history of concurrent clients is linearizable"},
	{"github.com/brutella/dnssd", "transport/discovery", "multicast DNS"},
	{"github.com/cespare/xxhash/v2", "backend/blob/frame transport/wire/checksum", "checksums of frames and objects"},
	{"github.com/cockroachdb/pebble/v2", "backend/kv/pebble backend/kv/bucket", "embedded ordered keys"},
	{"github.com/chromedp/cdproto", "", "what chromedp is told and tells"},
	{"github.com/chromedp/chromedp", "", "a real browser in tests"},
	{"github.com/container-storage-interface/spec", "client/plugin/csi", "the interface of Kubernetes' storage plugins"},
	{"github.com/containerd/containerd/api", "door/containerd", "the interface of containerd's plugins"},
	{"github.com/containerd/containerd/v2", "", "its own tests of content stores"},
	{"github.com/docker/go-plugins-helpers", "client/plugin/docker", "the interface of Docker's volume plugins"},
	{"google.golang.org/grpc", "client/plugin/csi door/containerd", "what both of these interfaces are spoken over"},
	{"google.golang.org/protobuf", "client/plugin/csi door/containerd backend/kv/raft", "types in the messages of both of these interfaces, and of Raft"},
	{"github.com/coreos/go-oidc/v3", "auth/oidc", "tokens of OpenID Connect"},
	{"github.com/google/go-cmp", "", "comparing values in tests"},
	{"github.com/hanwen/go-fuse/v2", "transport/fuseconn door/fuse", "the structs of the FUSE protocol, and the interface of file systems that answer it"},
	{"github.com/jedib0t/go-pretty/v6", "cmd/* client/topscreen", "tables and progress"},
	{"github.com/klauspost/compress", "backend/blob/frame backend/checkpoint core/sealed backend/kv/bucket", "s2 and zstd"},
	{"github.com/klauspost/cpuid/v2", "door/s3/md5lanes", "which vector instructions the processor has"},
	{"github.com/klauspost/reedsolomon", "backend/erasure", "Reed-Solomon"},
	{"github.com/minio/crc64nvme", "transport/wire/checksum", "the checksum that every S3 object gets, with the processor's help"},
	{"github.com/pelletier/go-toml/v2", "core/config", "the configuration file"},
	{"github.com/piglig/go-qr", "ops/paired", "QR codes of app passwords"},
	{"github.com/pquerna/otp", "auth/iam ops/admin", "one-time passwords, and their QR codes"},
	{"github.com/prometheus/client_golang", "core/telemetry vfs/trace", "metrics"},
	{"github.com/prometheus/client_model", "core/telemetry", "what a collector of client_golang says"},
	{"github.com/rogpeppe/go-internal", "", "scripts of the command line in tests"},
	{"github.com/vishvananda/netlink", "client/plugin/csi", "requests to the kernel's NBD client"},
	{"github.com/zitadel/oidc/v3", "", "an independent OpenID Connect provider in tests"},
	{"github.com/zeebo/xxh3", "transport/wire/checksum", "XXH3"},
	{"github.com/pingcap/failpoint", "", "what the client of TiKV is made to believe in tests"},
	{"github.com/pingcap/log", "backend/kv/tikv", "where the client of TiKV writes its log"},
	{"github.com/tikv/client-go/v2", "backend/kv/tikv", "the client of TiKV, and a cluster in memory for tests"},
	{"github.com/tikv/pd/client", "backend/kv/tikv", "who in a TiKV cluster knows where keys are"},
	{"go.uber.org/zap", "backend/kv/tikv", "the form of that log"},
	{"go.etcd.io/raft/v3", "backend/kv/raft", "Raft as a state machine, without goroutines, clock or network"},
	{"golang.org/x/crypto/acme", "auth/certs", "certificates from authorities such as Let's Encrypt"},
	{"golang.org/x/crypto", "auth/iam backend/keyring backend/blob/frame", "Argon2id, XChaCha20-Poly1305"},
	{"golang.org/x/image", "door/thumbnail", "WebP, BMP and TIFF"},
	{"golang.org/x/net/publicsuffix", "auth/authority", "host names that are also top-level domains"},
	{"golang.org/x/oauth2", "backend/object/gcs auth/oidc", "credentials for Google Cloud Storage; the authorization code flow"},
	{"golang.org/x/sync", "backend/blob backend/drive/hedge vfs/local door/thumbnail */session client/s3migrate store/* cluster/*", "errgroup, semaphore, singleflight"},
	{"golang.org/x/sys", "core/host core/mountinfo core/osfs core/sandbox transport/fuseconn door/fuse door/roam client/fusemount client/mountpoint client/transfer ops/extract", "system calls that package syscall lacks"},
	{"golang.org/x/term", "core/banner backend/keyring cmd/* client/topscreen", "recognising a terminal, passwords without echo, width of the terminal"},
	{"golang.org/x/text", "core/namekey vfs client/transfer", "Unicode normalization"},
	{"pgregory.net/rapid", "", "property tests"},
}
