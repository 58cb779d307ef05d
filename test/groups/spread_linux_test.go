package groups

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestWritesSpread follows a cluster of four full nodes and a gateway that gets a second group.
func TestWritesSpread(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	ns := harness.NewNetns(t)
	var l net.Listener
	if err := ns.Do(func() (err error) { l, err = net.Listen("tcp", "127.0.0.1:0"); return err }); err != nil {
		t.Fatal(err)
	}
	hook := serveWebhook(t, l)
	c := newCluster(t, ns, hook.config(), "full", "full", "full", "full", "gateway")
	gateway := c.nodes[4]
	door := c.s3(gateway)
	create := func(bucket string) {
		t.Helper()
		_, err := door.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &bucket})
		c.ok(err)
	}
	put := func(bucket, key string, data []byte) error {
		_, err := door.PutObject(t.Context(), &s3.PutObjectInput{Bucket: &bucket, Key: &key, Body: bytes.NewReader(data)})
		return err
	}

	create("before")
	c.run(gateway, "ls", "/before") // with one group, a bucket is a directory
	c.run(gateway, "cluster", "group", "add")
	g := c.awaitGroup("is ready", func(g api.ClusterGroup) bool { return g.Note == "" })
	if !slices.Contains(g.Voters, "n4") || len(g.Voters) != 3 || g.Leader == c.leader().name {
		t.Errorf("the node without a vote gets none, or both leaders are on one node: %+v", g)
	}

	t.Log("buckets go to both groups")
	create("far")
	create("near")
	if far, near := c.volume("far"), c.volume("near"); far.Group != 1 || near.Group != 0 || far.Policy != c.volume("main").Policy {
		t.Fatalf("the buckets are %+v and %+v", far, near)
	}

	t.Log("their data does not pass through the leader of group 0")
	cordoned := c.leader().name
	c.run(gateway, "cluster", "cordon", cordoned) // or its drive would count
	data := make([]byte, 16<<20)
	rand.Read(data)
	bypasses := func(what string, transfer func()) {
		t.Helper()
		leader := c.leader()
		before := c.bytesRead(leader)
		transfer()
		if n := c.bytesRead(leader) - before; n > int64(len(data)/2) {
			t.Errorf("for %s, the leader of group 0 has read %d bytes", what, n)
		}
	}
	bypasses("S3 at the gateway", func() {
		c.ok(put("far", "large", data))
		o, err := door.GetObject(t.Context(), &s3.GetObjectInput{Bucket: aws.String("far"), Key: aws.String("large")})
		c.ok(err)
		defer o.Body.Close()
		if got, err := io.ReadAll(o.Body); err != nil || !bytes.Equal(got, data) {
			t.Errorf("the object has %d bytes: %v", len(got), err)
		}
	})
	harness.FUSE(t)
	dir, token := filepath.Join(c.dir, "mount"), filepath.Join(c.dir, "token")
	var made api.Token
	c.ok(c.call(&made, "POST", "/v1/admin/tokens", api.TokenCreate{Name: "laptop", Role: "write"}))
	c.ok(os.WriteFile(token, []byte(made.Secret), 0o600))
	c.run(gateway, "mount", dir, "--volume", "far", "--token-file", token, "--server", "http://"+gateway.address+":7420")
	t.Cleanup(func() { _, _ = c.try(gateway, "umount", "--force", dir) })
	bypasses("a mount from another machine", func() {
		if got, err := os.ReadFile(filepath.Join(dir, "large")); err != nil || !bytes.Equal(got, data) {
			t.Errorf("the file has %d bytes: %v", len(got), err)
		}
	})
	c.run(gateway, "cluster", "uncordon", cordoned)
	c.run(gateway, "token", "delete", "laptop")
	if err := os.WriteFile(filepath.Join(dir, "late"), nil, 0o600); err == nil {
		t.Error("the mount still writes after its token was deleted")
	}

	t.Log("a learner of group 1 reads small objects without a leader")
	c.run(gateway, "cluster", "learners", gateway.name)
	harness.Eventually(t, "the gateway follows group 1", func() error {
		if out, err := c.try(c.nodes[0], "cluster", "status", "--group", "1"); !strings.Contains(out, "learner") {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	c.readsAlone(gateway, "far", put)

	t.Log("a busy group tells its load, and is no problem")
	c.awaitGroup("is busy", func(g api.ClusterGroup) bool {
		for i := range 20 {
			c.ok(put("far", fmt.Sprint("small", i), []byte("x")))
		}
		return g.Load.CallsPerSecond > 0 && strings.HasPrefix(g.Load.Busiest, "far.")
	})
	if out, _ := c.try(c.leader(), "status"); strings.Contains(out, "is the limit") || strings.Contains(out, "only group 1 has it") {
		t.Errorf("status says:\n%s", out)
	}

	t.Log("a webhook that was down gets all events, after both leaders have failed")
	subscribe(t, door, "far")
	hook.down.Store(true)
	var keys []string
	for _, victim := range []*node{c.named(g.Leader), c.leader()} {
		keys = append(keys, "before-"+victim.name)
		c.ok(put("far", "before-"+victim.name, nil))
		c.ok(victim.server.Restart(c.serve(victim)))
		keys = append(keys, "after-"+victim.name)
		harness.Eventually(t, "the bucket takes objects", func() error { return put("far", "after-"+victim.name, nil) })
		c.awaitGroup("is whole again", func(g api.ClusterGroup) bool { return g.Note == "" })
	}
	hook.down.Store(false)
	hook.await(t, "ObjectCreated:Put far/", keys...)

	t.Log("a dead node that votes only in group 1 can be removed")
	c.nodes[3].server.Kill()
	c.run(gateway, "cluster", "remove", "n4", "--yes")
	c.awaitGroup("has other voters", func(g api.ClusterGroup) bool { return slices.Equal(g.Voters, []string{"n1", "n2", "n3"}) })
	harness.Eventually(t, "the bucket takes objects", func() error { return put("far", "last", nil) })
}

// readsAlone waits until a node answers a GET and a listing of a bucket without a leader. It must never see an old version.
func (c *cluster) readsAlone(n *node, bucket string, put func(bucket, key string, data []byte) error) {
	door, size := c.s3(n), 5000
	socket := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", client.Socket(n.data))
	}}}
	alone := func() (count int) {
		resp, err := socket.Get("http://node/metrics")
		c.ok(err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		c.ok(err)
		_, rest, _ := strings.Cut(string(text), `strake_follower_reads_total{by="node"}`)
		_, err = fmt.Sscan(rest, &count)
		c.ok(err)
		return count
	}
	for i := range 200 { // more than one call lists
		c.ok(put(bucket, fmt.Sprint("read/", i), nil))
	}
	harness.Eventually(c, n.name+" reads alone", func() error {
		c.web.CloseIdleConnections() // one that the node accepted while it restarted as a learner leads to the leader for good
		size++
		data := bytes.Repeat([]byte{byte(size)}, size)
		c.ok(put(bucket, "read/last", data))
		before := alone()
		o, err := door.GetObject(c.Context(), &s3.GetObjectInput{Bucket: &bucket, Key: aws.String("read/last")})
		c.ok(err)
		defer o.Body.Close()
		if got, err := io.ReadAll(o.Body); err != nil || !bytes.Equal(got, data) {
			c.Fatalf("the object has %d bytes, want %d: %v", len(got), size, err)
		}
		list, err := door.ListObjectsV2(c.Context(), &s3.ListObjectsV2Input{Bucket: &bucket, Prefix: aws.String("read/")})
		c.ok(err)
		if all := list.Contents; len(all) != 201 || *all[200].Size != int64(size) || *all[200].ETag != *o.ETag {
			c.Fatalf("%d keys are listed, the last as %+v", len(all), all[len(all)-1])
		}
		if _, err := door.HeadObject(c.Context(), &s3.HeadObjectInput{Bucket: &bucket, Key: aws.String("read/none")}); !errors.As(err, new(*types.NotFound)) {
			c.Fatalf("a missing key: %v", err)
		}
		if got := alone() - before; got < 3 {
			return fmt.Errorf("only %d of 3 requests", got)
		}
		return nil
	})
}
