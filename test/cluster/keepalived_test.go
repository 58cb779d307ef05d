package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/test/harness"
)

// sharedAddress is the one that keepalived moves.
const sharedAddress = "10.20.0.200"

// TestOneAddress: with deploy/keepalived, an S3 and an NFS client go on at one address when its holder's server
// dies, when the holder loses the other nodes but not its clients, and when it is unplugged.
func TestOneAddress(t *testing.T) {
	n := newNetwork(t)
	harness.Tool(t, "keepalived")
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one, client := all[0], n.machine()
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	for _, m := range all {
		m.keepalived()
	}
	one.safe()
	one.run("config", "set", "rest.listen=0.0.0.0:7420", "s3.listen=0.0.0.0:7421", "nfs.listen=0.0.0.0:2049", "tls.mode=own", "tls.names="+sharedAddress,
		`export=[{path = "/", clients = ["`+client.address+`"], squash = "none", any_port = true}]`)
	one.run("mkdir", "/box")
	one.run("put", n.file(0), "/log")
	key := told[api.UserCreated](one, "user", "create", "ann", "--policy", "readwrite").Key
	ca := filepath.Join(t.TempDir(), "ca.pem")
	client.fetch("-k", "-o", ca, "https://"+one.address+":7420/v1/ca.pem")
	s3 := []string{
		"--max-time", "5", "--fail-with-body", "--cacert", ca, "-u", key.ID + ":" + key.Secret,
		"--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
	}
	object := func(i int) string { return "https://" + sharedAddress + ":7421/box/" + strconv.Itoa(i) }
	holder := n.holder(nil, all)
	objects := n.repeat("S3", func(i int) error {
		if out, err := client.curl(append(slices.Clone(s3), "-X", "PUT", "--data-binary", string(record(i)), object(i))...); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	log := &nfsFile{client: client, name: "log"}
	records := n.repeat("NFS", func(i int) error { return log.write(i*len(record(i)), record(i)) })
	goOn := func(after string, lost *machine) {
		begun := time.Now()
		holder = n.holder(lost, all)
		objects.more()
		records.more()
		t.Logf("%s: both clients went on at %s after %v", after, holder.host, time.Since(begun).Round(100*time.Millisecond))
	}
	goOn("at the start", nil)

	if leader, _ := n.home(all...); leader != holder {
		leader.run("cluster", "move", holder.host)
	}
	holder = n.holder(nil, all)
	lost := holder
	lost.kill()
	goOn("the server was killed", lost)
	lost.start()
	holder.safe()

	lost = n.holder(nil, all)
	routes := func(verb string) {
		for _, m := range all {
			if m != lost {
				lost.ns.IP("route " + verb + " blackhole " + m.address)
			}
		}
	}
	routes("add")
	goOn("it was cut off from the other nodes", lost)
	routes("del")
	holder.safe()

	lost = n.holder(nil, all)
	n.bridge.IP("link set " + lost.host + " down")
	goOn("it was unplugged", lost)

	for i := range objects.end() {
		if got := client.fetch(append(slices.Clone(s3), "--max-time", "60", object(i))...); got != string(record(i)) {
			t.Errorf("object %d holds %q", i, got)
		}
	}
	var want []byte
	for i := range records.end() {
		want = append(want, record(i)...)
	}
	if got := holder.run("cat", "/log"); !bytes.HasPrefix([]byte(got), want) {
		t.Errorf("NFS wrote %q, and the file holds %q", want, got)
	}
	out, _ := holder.try("cluster", "status", "--json")
	out = regexp.MustCompile(`"urls": \[[^]]*]`).ReplaceAllString(out, "") // a paired computer may use every interface
	if !strings.Contains(out, holder.address) || strings.Contains(out, sharedAddress) {
		t.Errorf("a node has taken the shared address for its own: %s", out)
	}
}

func record(i int) []byte { return fmt.Appendf(nil, "record %06d;", i) }

// keepalived runs it with the example configuration, of which only the values are changed.
func (m *machine) keepalived() {
	m.t.Helper()
	text, err := os.ReadFile("../../deploy/keepalived/keepalived.conf")
	if err != nil {
		m.t.Fatal(err)
	}
	for name, value := range map[string]string{"ADDRESS": sharedAddress + "/24", "DATA": m.data} {
		text = regexp.MustCompile(`(?m)^\$`+name+`=.*$`).ReplaceAllLiteral(text, []byte("$"+name+"="+value))
	}
	file := m.data + ".keepalived"
	if err := os.WriteFile(file, text, 0o600); err != nil {
		m.t.Fatal(err)
	}
	cmd := m.outside(context.Background(), "keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp",
		"--use-file", file, "--pid", file+".pid", "--vrrp_pid", file+".vrrp")
	p, err := harness.LaunchLogged(cmd, m.log)
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = p.Stop() })
}

// holder waits until exactly one machine has the shared address, and that is not lost.
func (n *network) holder(lost *machine, all []*machine) (holder *machine) {
	n.t.Helper()
	n.until("one node that serves has the shared address", func() string {
		var have []string
		for _, m := range all {
			if out, _ := m.ns.Command("ip", "addr", "show", "dev", "eth0").Output(); bytes.Contains(out, []byte(sharedAddress)) {
				have, holder = append(have, m.host), m
			}
		}
		if len(have) == 1 && holder != lost {
			return ""
		}
		return fmt.Sprint("it is on ", have)
	})
	return holder
}

// repeater is a client that repeats each numbered step until it succeeds, as real ones do.
type repeater struct {
	n       *network
	name    string
	done    atomic.Int64          // steps that were acknowledged
	failure atomic.Pointer[error] // the last
	stop    func()
}

func (n *network) repeat(name string, step func(i int) error) *repeater {
	ctx, cancel := context.WithCancel(n.t.Context())
	var running sync.WaitGroup
	r := &repeater{n: n, name: name, stop: func() { cancel(); running.Wait() }}
	n.t.Cleanup(r.stop)
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
			if err := step(int(r.done.Load())); err != nil {
				r.failure.Store(&err)
			} else {
				r.done.Add(1)
			}
		}
	})
	return r
}

// more waits for steps that began after the call.
func (r *repeater) more() {
	r.n.t.Helper()
	want := r.done.Load() + 2
	r.n.until("the "+r.name+" client goes on", func() string {
		if r.done.Load() >= want {
			return ""
		}
		if err := r.failure.Load(); err != nil {
			return (*err).Error()
		}
		return "it waits"
	})
}

// end stops the client, and returns how many steps were acknowledged.
func (r *repeater) end() int {
	r.stop()
	return int(r.done.Load())
}

// nfsFile is a file at the shared address that is looked up once: a kernel keeps its handle, too, and fails on
// any answer but a request to wait.
type nfsFile struct {
	client *machine
	name   string
	handle []byte
}

func (f *nfsFile) call(program, procedure uint32, args []byte) (*xdr.Decoder, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	from := oncrpc.Caller{Dial: func(ctx context.Context, address string) (net.Conn, error) { return f.client.dial(ctx, address) }}
	c := rpcmsg.Call{Program: program, Version: 3, Procedure: procedure, Flavor: rpcmsg.AuthSys, Cred: (&rpcmsg.Sys{}).Append(nil)}
	results, err := from.Call(ctx, "tcp", sharedAddress+":2049", c, args)
	if err != nil {
		return nil, err
	}
	status := nfs3.Status(results.Uint32())
	if status == nfs3.OK {
		return &results, nil
	}
	if status != nfs3.Jukebox {
		f.client.t.Errorf("NFS procedure %d fails with status %d", procedure, status)
	}
	return nil, fmt.Errorf("status %d", status)
}

func (f *nfsFile) write(offset int, data []byte) error {
	if f.handle == nil {
		results, err := f.call(nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, "/"))
		if err == nil {
			results, err = f.call(nfs3.Program, nfs3.ProcLookup, nfs3.Name{Dir: nfs3.ReadHandle(results), Name: f.name}.Append(nil))
		}
		if err != nil {
			return err
		}
		f.handle = nfs3.ReadHandle(results)
	}
	args := nfs3.WriteArgs{Handle: f.handle, Offset: uint64(offset), Stable: nfs3.FileSync, Data: data}
	_, err := f.call(nfs3.Program, nfs3.ProcWrite, args.Append(nil))
	return err
}
