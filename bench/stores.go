package main

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
)

// storeGroups compare whole stores: one on a disk with that disk's file system, and one in a distant bucket with others.
func storeGroups() []group {
	return []group{
		{name: "plain", run: writeAs("plain-write"), measures: []measure{
			{name: "plain-write", what: "sequential write with a final fsync against the disk's own file system", unit: "MiB/s", min: 0.85},
		}, pair: func(o *options) [2]*subject {
			return [2]*subject{{name: ownName, command: o.serve}, {name: referenceName, prepare: plainDir}}
		}},
		{name: "store", run: writeAs("store-write"), distant: true, measures: []measure{
			{name: "store-write", what: "sequential write with a final fsync, a bucket store against JuiceFS in a bucket", unit: "MiB/s"},
			{name: "puts-store-write", what: "requests that are billed as writes, until the fsync returns", unit: "requests"},
		}, pair: func(o *options) [2]*subject {
			if o.juicefs == "" {
				return [2]*subject{o.bucketStore()}
			}
			return [2]*subject{o.bucketStore(), o.juiceFS(referenceName, true)}
		}},
		{name: "postgres", run: pgbench, distant: true, measures: []measure{
			{name: "pgbench", what: "pgbench of scale 10 with 8 clients, a bucket store with a warm cache against a store on the disk", unit: "/s"},
			{name: "pgbench-load", what: "filling its tables", unit: "s"},
			{name: "gets-pgbench", what: "requests that are billed as reads, during the transactions", unit: "requests"},
			{name: "price-pgbench", what: "all requests for a million transactions", unit: "US$"},
		}, pair: func(o *options) [2]*subject {
			return [2]*subject{o.bucketStore(), {name: referenceName, command: o.serve}}
		}},
	}
}

// writeAs measures the write of the large file under a name.
func writeAs(name string) func(m *machine) error {
	return func(m *machine) error {
		before := m.spent()
		rate, err := m.write()
		if err != nil {
			return err
		}
		m.value(name, rate)
		return m.bill(name, before)
	}
}

// plainDir puts a directory of the disk in the place of a mount.
func plainDir(m *machine) error { return os.Mkdir(m.mnt(), 0o755) }

// distantBucket starts the object store and a bench/distant in front of it, whose URL becomes the subject's bucket.
func distantBucket(m *machine) error {
	prefix, err := m.gateway()
	if err != nil {
		return err
	}
	near, err := url.Parse(prefix)
	if err != nil {
		return err
	}
	port, err := freePort()
	if err != nil {
		return err
	}
	at := "127.0.0.1:" + port
	m.s.bucket, m.env = "http://"+at, credentials()
	return background(m, "tcp", at, m.o.distant, "-listen", at, "-delay", m.o.delay.String(), near.Query().Get("endpoint"))
}

// startedPeers are Strake and the peers whose binaries were given; none without any.
func (o *options) startedPeers() (list peers) {
	if o.juicefs != "" {
		list = append(list, o.juiceFS("JuiceFS", o.inBucket))
	}
	if o.zerofs != "" {
		list = append(list, o.zeroFS())
	}
	switch {
	case len(list) == 0:
		return nil
	case o.inBucket:
		return append(peers{o.bucketStore()}, list...)
	}
	return append(peers{{name: ownName, command: o.serve}}, list...)
}

// bucketStore is a Strake that keeps everything in a distant bucket.
func (o *options) bucketStore() *subject {
	s := &subject{name: ownName, prepare: distantBucket}
	s.command = func(dir string) *exec.Cmd {
		cmd := o.serve(dir)
		cmd.Args = append(cmd.Args, "--bucket", bucketURL(s.bucket))
		return cmd
	}
	return s
}

// juiceFS is a new JuiceFS with its metadata in SQLite, and its data on the disk or in a distant bucket.
func (o *options) juiceFS(name string, inBucket bool) *subject {
	metadata := func(dir string) string { return "sqlite3://" + dir + "/juicefs.db" }
	return &subject{
		name: name,
		note: "it stores a file's data before close returns, but its fsync does not flush the disk; rows with -disk include that",
		prepare: func(m *machine) error {
			args := []string{"format", "--storage=file", "--bucket=" + m.dir + "/data/"}
			if inBucket {
				if err := distantBucket(m); err != nil {
					return err
				}
				args = []string{"format", "--storage=minio", "--bucket=" + m.s.bucket + "/" + gatewayBucket,
					"--access-key=" + gatewayKey, "--secret-key=" + gatewaySecret}
			}
			_, err := m.tool(o.juicefs, append(args, metadata(m.dir), "bench")...)
			return err
		},
		command: func(dir string) *exec.Cmd {
			return exec.Command(o.juicefs, "mount", "--no-usage-report", "--no-syslog", "--cache-dir="+dir+"/cache", metadata(dir), dir+"/mnt")
		},
	}
}

// zeroFSConfig takes the directory of a turn, the bucket and its endpoint. The cache sizes are those of ZeroFS's README.
const zeroFSConfig = `[cache]
dir = "%[1]s/cache"
disk_size_gb = 10.0
memory_size_gb = 1.0
[storage]
url = "s3://%[2]s/zerofs"
encryption_password = "benchmark"
[servers.ninep]
unix_socket = "%[1]s/9p.sock"
[aws]
access_key_id = "${AWS_ACCESS_KEY_ID}"
secret_access_key = "${AWS_SECRET_ACCESS_KEY}"
endpoint = "%[3]s"
default_region = "us-east-1"
allow_http = "true"
[telemetry]
enabled = false
`

// zeroFSScript runs the server and its FUSE client as one program. Each start has an empty cache.
const zeroFSScript = `rm -rf "$1/cache" "$1/9p.sock"
"$0" run --config "$1/zerofs.toml" & server=$!
until [ -S "$1/9p.sock" ]; do kill -0 $server || exit; sleep 0.1; done
"$0" mount "$1/9p.sock" "$1/mnt" & client=$!
trap 'kill $client; wait $client; kill $server; wait' TERM
wait; exit 0`

// zeroFS is a new ZeroFS in a distant bucket.
func (o *options) zeroFS() *subject {
	return &subject{
		name: "ZeroFS",
		prepare: func(m *machine) error {
			if err := distantBucket(m); err != nil {
				return err
			}
			return os.WriteFile(m.dir+"/zerofs.toml", fmt.Appendf(nil, zeroFSConfig, m.dir, gatewayBucket, m.s.bucket), 0o600)
		},
		command: func(dir string) *exec.Cmd { return exec.Command("bash", "-c", zeroFSScript, o.zerofs, dir) },
	}
}
