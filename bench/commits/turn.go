package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// providerAddress is the far end of the uplink, from the block for benchmarks (RFC 2544).
const providerAddress = "198.18.0.2"

const serverAddress = "127.0.0.1:7420"

// turn is one new store with its clients.
type turn struct {
	*options
	dir      string
	sent     func() (int64, error) // bytes that have reached the storage
	clients  []*exec.Cmd
	cleanups []func()
}

func (t *turn) cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

func (t *turn) unmountLater(name string) {
	t.cleanup(func() { _ = exec.Command("umount", "--lazy", "--no-canonicalize", t.dir+"/"+name).Run() }) // it may not be mounted
}

func (t *turn) startClient(cmd *exec.Cmd) error {
	err := cmd.Start()
	if err == nil {
		t.clients = append(t.clients, cmd)
	}
	return err
}

func (t *turn) close() {
	for _, c := range t.clients {
		_ = c.Process.Kill()         // it may have ended
		go func() { _ = c.Wait() }() // a blocked write ends with the server
	}
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
	_ = os.RemoveAll(t.dir)
}

// measure fills in the times of work, and returns the bytes per second that reached the storage during the copy.
func (t *turn) measure(ctx context.Context, s storage, work []*workload) (rate float64, err error) {
	if t.dir, err = os.MkdirTemp(t.parent, "strake-commits"); err != nil {
		return 0, err
	}
	defer t.close()
	if err := t.startStore(ctx, s); err != nil {
		return 0, err
	}
	dbs := make([]*database, len(work))
	for i, w := range work {
		if dbs[i], err = t.openDatabase(ctx, w); err != nil {
			return 0, err
		}
	}
	idle, err := commitInTurns(dbs, t.idle)
	if err != nil {
		return 0, err
	}
	for i := range t.copies {
		if err := t.startClient(t.inNewDirectory(ctx, fmt.Sprint("copy", i), "split", "-b", t.fileSize, "/dev/urandom")); err != nil {
			return 0, err
		}
	}
	before, err := t.sent()
	if err != nil {
		return 0, err
	}
	start := time.Now()
	loaded, err := commitInTurns(dbs, t.loaded)
	if err != nil {
		return 0, err
	}
	for i, w := range work {
		w.idle, w.loaded = idle[i], loaded[i]
	}
	after, err := t.sent()
	return float64(after-before) / time.Since(start).Seconds(), err
}

// machine returns the place for one more process.
func (t *turn) machine(name string) (*rig.Machine, error) {
	m := &rig.Machine{Name: name, Dir: t.dir + "/" + name}
	t.cleanup(m.Kill)
	return m, os.Mkdir(m.Dir, 0o700)
}

// startStrake runs a command of Strake until it is ready.
func (t *turn) startStrake(ctx context.Context, m *rig.Machine, env []string, args ...string) error {
	if err := m.Serve(ctx, env, append([]string{t.strake}, args...)...); err != nil {
		return err
	}
	return rig.Until(ctx, func() error {
		log, err := os.ReadFile(m.Dir + "/log")
		if err == nil && !strings.Contains("\n"+string(log), "\nready") {
			err = fmt.Errorf("the %s is not ready:\n%s", m.Name, log)
		}
		return err
	})
}

// startStore mounts a new store at dir/mnt.
func (t *turn) startStore(ctx context.Context, s storage) (err error) {
	data, mount := t.dir+"/disk/data", t.dir+"/mnt"
	args := []string{"serve", "--data", data, "--config", t.config, "--listen", serverAddress}
	var key rig.Key
	if s == slowDisk {
		err = t.mountSlowDisk(ctx, "disk")
	} else {
		key, err = t.startBucket(ctx, s)
		args = append(args, "--bucket", "s3://load/store?path-style=true&endpoint=http://"+providerAddress+":"+rig.S3Port)
	}
	if err != nil {
		return err
	}
	if !t.remote {
		args = append(args, "--mount", mount)
	}
	t.unmountLater("mnt")
	m, err := t.machine("server")
	if err == nil {
		err = t.startStrake(ctx, m, []string{"AWS_ACCESS_KEY_ID=" + key.ID, "AWS_SECRET_ACCESS_KEY=" + key.Secret, "AWS_REGION=us-east-1"}, args...)
	}
	if err == nil && s == rateLimit {
		_, err = rig.Output(m.Command(ctx, t.strake, "drive", "set", "main", "--data", data, "--rate", fmt.Sprint(t.lineMbit*1e6/8)))
	}
	if err != nil || !t.remote {
		return err
	}
	if m, err = t.machine("client"); err != nil {
		return err
	}
	if err := os.Mkdir(mount, 0o700); err != nil {
		return err
	}
	if err := m.Serve(ctx, []string{"HOME=" + m.Dir}, t.strake, "mount", mount, "--foreground", "--server", "http://"+serverAddress, "--token-file", data+"/token"); err != nil {
		return err
	}
	return rig.Until(ctx, func() error { return rig.Commands(ctx, "mountpoint "+mount) })
}

// startBucket starts an S3 server. Packets to it pass a queue of 100 ms, like that of a home router.
func (t *turn) startBucket(ctx context.Context, s storage) (key rig.Key, err error) {
	m, err := t.machine("provider")
	if err != nil {
		return key, err
	}
	m.Address, m.Namespace = providerAddress, filepath.Base(t.dir)
	t.cleanup(func() {
		_ = exec.Command("ip", "link", "del", "uplink").Run() // either may not exist
		_ = exec.Command("ip", "netns", "del", m.Namespace).Run()
	})
	there := "ip -n " + m.Namespace
	if err := rig.Commands(ctx, "ip netns add "+m.Namespace, "ip link add uplink type veth peer name eth0 netns "+m.Namespace,
		"ip address add 198.18.0.1/30 dev uplink", "ip link set uplink up",
		there+" address add "+m.Address+"/30 dev eth0", there+" link set eth0 up", there+" link set lo up"); err != nil {
		return key, err
	}
	config := m.Dir + "/strake.toml"
	if err := os.WriteFile(config, fmt.Appendf(nil, "[s3]\nlisten = %q\n", m.Address+":"+rig.S3Port), 0o600); err != nil {
		return key, err
	}
	if t.minio != "" {
		key, err = rig.StartMinIO(ctx, t.minio, m)
	} else if err = t.startStrake(ctx, m, nil, "serve", "--data", m.Dir+"/data", "--config", config); err == nil {
		key, err = rig.StrakeKey(m)
	}
	if err != nil {
		return key, err
	}
	bucket, err := rig.OpenBucket(ctx, key, m)
	if bucket.Close(); err != nil {
		return key, err
	}
	mbit := t.lineMbit
	if s == rateLimit {
		mbit *= 10
	}
	t.sent = func() (int64, error) {
		var queues [1]struct{ Bytes int64 }
		out, err := rig.Output(exec.CommandContext(ctx, "tc", "-json", "-statistics", "qdisc", "show", "dev", "uplink"))
		if err == nil {
			err = json.Unmarshal([]byte(out), &queues)
		}
		return queues[0].Bytes, err
	}
	return key, rig.Commands(ctx, fmt.Sprintf("tc qdisc add dev uplink root tbf rate %dmbit burst 64kb latency 100ms", mbit))
}
